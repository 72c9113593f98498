package ring

import (
	"math"
	"sort"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// Default limits for one ring and for all rings of a node.
const (
	DefaultBatches = 1024
	DefaultBytes   = 4 << 20
	DefaultBudget  = 256 << 20
)

const (
	// entryOverhead is the approximate memory used per batch in addition to its buffer.
	entryOverhead = 64
	// maxBufferRatio is the largest ratio of buffer capacity to batch size at which the buffer is retained instead of
	// copied.
	maxBufferRatio = 2
	// expiryCheckInterval is how often Append checks for idle producers to expire.
	expiryCheckInterval = time.Minute
)

// ErrClosed is returned by Append after Close.
var ErrClosed = errcode.New(errcode.NotLeader, "ring: closed")

// Options configures a Ring.
type Options struct {
	// Batches and Bytes limit the ring's size, except that the newest batch may exceed Bytes. Bytes counts buffer
	// capacity. The defaults are DefaultBatches and DefaultBytes.
	Batches int
	Bytes   int64
	// Budget is shared by all rings of the node. Required.
	Budget *budget.Budget
	// Evictor frees memory in all rings that share Budget. By default a ring evicts only its own batches.
	Evictor *Evictor
	// ProducerMemory limits producer state. It may be nil.
	ProducerMemory *budget.Budget
	Owner          budget.Owner // as in log.Options
	// Pool provides buffers for copied batches. Required.
	Pool *buf.Pool
	// Producers, ProducerBatches and ProducerExpiry are as in log.Shared, except that a zero ProducerExpiry disables
	// expiry.
	Producers       int
	ProducerBatches int
	ProducerExpiry  time.Duration
	// MaxDecodedBytes is as in log.Shared.
	MaxDecodedBytes int
	// Now is the wall clock. Default time.Now.
	Now func() time.Time
}

func (o Options) withDefaults() Options {
	if o.Batches <= 0 {
		o.Batches = DefaultBatches
	}
	if o.Bytes <= 0 {
		o.Bytes = DefaultBytes
	}
	if o.Evictor == nil {
		o.Evictor = new(Evictor)
	}
	if o.MaxDecodedBytes <= 0 {
		o.MaxDecodedBytes = recordbatch.DefaultMaxDecodedBytes
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return o
}

// entry is a batch stored in a Ring.
type entry struct {
	base, next ids.Offset
	timestamp  int64 // largest, in milliseconds
	data       []byte
	ref        *buf.Ref
}

func (e *entry) memoryBytes() int64 { return int64(e.ref.Cap()) + entryOverhead }

// Ring is an in-memory circular buffer of a shard's most recent batches. Calls to Append, AdvanceStart and Reset must
// not overlap. All other methods are safe for concurrent use.
type Ring struct {
	opts    Options
	created time.Time
	node    list.Node[Ring] // guarded by Evictor.mu

	mu              sync.Mutex // guards the fields below
	entries         []entry    // circular buffer; its length is 0 or a power of two
	head            int
	count           int
	start           ids.Offset
	end             ids.Offset
	bytes           int64 // memory charged to the budget
	epoch           ids.LeaderEpoch
	producers       *log.ProducerTable // nil until used
	lastExpiryCheck time.Time
	closed          bool
}

// New returns an empty ring.
func New(opts Options) *Ring {
	r := &Ring{opts: opts.withDefaults(), epoch: ids.NoEpoch}
	r.created = r.opts.Now()
	r.opts.Evictor.add(r)
	return r
}

// now returns the time by which producers age. It ignores steps of the wall clock, which would expire them early.
func (r *Ring) now() time.Time { return r.created.Add(r.opts.Now().Sub(r.created)) }

// Append appends one batch and makes it visible to readers. It sets the offset and leader epoch in place, then
// retains in.Owner, or copies the batch if that buffer is much larger. Only native producers write to rings, so only
// their sequence numbers are checked.
//
// It returns log.ErrFencedEpoch, an *errcode.SequenceError, an *errcode.OffsetMismatchError or ErrClosed. On error
// nothing is appended.
func (r *Ring) Append(in log.AppendInput) (log.AppendResult, error) {
	defer r.opts.Evictor.reclaim(r.opts.Budget, r) // runs after r.mu is unlocked
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.closed:
		return log.AppendResult{}, ErrClosed
	case in.Epoch < r.epoch:
		return log.AppendResult{}, log.ErrFencedEpoch
	}
	h := &in.Header
	native := log.IsNativeProducer(h.ProducerID)
	if native {
		if original, dup, err := r.producersLocked().Check(&in); dup || err != nil {
			return original, err
		}
	}
	if in.RejectNew != nil {
		return log.AppendResult{}, in.RejectNew
	}
	if in.Conditional && in.Expected != r.end {
		return log.AppendResult{}, &errcode.OffsetMismatchError{Tail: int64(r.end)}
	}
	base := r.end
	recordbatch.SetBaseOffset(in.Batch, int64(base))
	recordbatch.SetLeaderEpoch(in.Batch, int32(in.Epoch))
	h.BaseOffset, h.LeaderEpoch = int64(base), int32(in.Epoch)
	next := ids.Offset(h.NextOffset())
	if native {
		r.producersLocked().Append(&in, base, r.now().UnixMilli())
	}
	r.epoch = in.Epoch
	r.pushLocked(entry{base: base, next: next, timestamp: h.MaxTimestamp}, in.Batch, in.Owner)
	r.end = next
	return log.AppendResult{Base: base, Next: next, MaxTimestamp: h.MaxTimestamp}, nil
}

// producersLocked returns the producer table, creating it on first use and periodically expiring idle producers.
func (r *Ring) producersLocked() *log.ProducerTable {
	if r.producers == nil {
		r.producers = log.NewProducerTable(r.opts.Producers, r.opts.ProducerBatches)
		r.producers.SetMemory(r.opts.ProducerMemory, r.opts.Owner)
	}
	if r.opts.ProducerExpiry > 0 {
		if now := r.now(); now.Sub(r.lastExpiryCheck) >= expiryCheckInterval {
			r.lastExpiryCheck = now
			r.producers.Expire(now, r.opts.ProducerExpiry)
		}
	}
	return r.producers
}

// ExpireProducers removes idle producers, so that a ring without appends also releases their memory.
func (r *Ring) ExpireProducers() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.producers != nil {
		r.producersLocked()
	}
}

// pushLocked adds a batch and removes the oldest ones that no longer fit.
func (r *Ring) pushLocked(e entry, data []byte, owner *buf.Ref) {
	if owner != nil && owner.Cap() <= maxBufferRatio*len(data)+entryOverhead {
		e.data, e.ref = data, owner.Retain()
	} else {
		e.ref = r.opts.Pool.Get(len(data))
		e.data = e.ref.Bytes()
		copy(e.data, data)
	}
	for r.count >= r.opts.Batches {
		r.evictOldestLocked()
	}
	if r.count == len(r.entries) {
		grown := make([]entry, max(4, 2*len(r.entries))) // a power of two, for the mask in at
		for i := range r.count {
			grown[i] = *r.at(i)
		}
		r.entries, r.head = grown, 0
	}
	r.count++
	*r.at(r.count - 1) = e
	r.bytes += e.memoryBytes()
	r.opts.Budget.Charge(e.memoryBytes())
	for r.count > 1 && r.bytes > r.opts.Bytes {
		r.evictOldestLocked()
	}
}

// evictOldestLocked removes the oldest batch and releases its memory.
func (r *Ring) evictOldestLocked() {
	e := r.at(0)
	r.start = e.next
	r.bytes -= e.memoryBytes()
	r.opts.Budget.Release(e.memoryBytes())
	e.ref.Release() // acquires only a leaf lock
	*e = entry{}
	r.head = (r.head + 1) & (len(r.entries) - 1)
	r.count--
}

func (r *Ring) at(i int) *entry { return &r.entries[(r.head+i)&(len(r.entries)-1)] }

// findLocked returns the index of the first entry that ends after off.
func (r *Ring) findLocked(off ids.Offset) int {
	return sort.Search(r.count, func(i int) bool { return r.at(i).next > off })
}

// Read appends batches to dst like log.Log.Read. The caller must release the chunks. If from is out of range, it
// returns an *errcode.RangeError, and a lagging reader can resume at that error's Start.
func (r *Ring) Read(from, limit ids.Offset, maxBytes int, minOneBatch bool, dst []log.Chunk) ([]log.Chunk, int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if from < r.start || from > r.end {
		return dst, 0, &errcode.RangeError{Requested: int64(from), Start: int64(r.start), End: int64(r.end)}
	}
	total := 0
	for i := r.findLocked(from); i < r.count; i++ {
		e := r.at(i)
		if e.next > limit || total+len(e.data) > maxBytes && (!minOneBatch || total > 0) {
			break
		}
		total += len(e.data)
		dst = append(dst, log.Chunk{Data: e.data, Ref: e.ref.Retain()})
	}
	return dst, total, nil
}

// Available returns the number of bytes between the offsets from and limit, up to maxBytes.
func (r *Ring) Available(from, limit ids.Offset, maxBytes int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 0
	for i := r.findLocked(from); i < r.count && n < maxBytes && r.at(i).next <= limit; i++ {
		n += len(r.at(i).data)
	}
	return min(n, maxBytes)
}

// Bounds returns the ring's offsets and size. A ring is never synced, so DurableEnd equals End.
func (r *Ring) Bounds() log.Bounds {
	r.mu.Lock()
	defer r.mu.Unlock()
	return log.Bounds{
		Start: r.start, End: r.end, DurableEnd: r.end, Epoch: r.epoch, NeverWritten: r.end == 0, SizeBytes: r.bytes,
	}
}

// OffsetForTime returns the first record below limit whose timestamp is at least ts (milliseconds); ok is false if
// there is none.
func (r *Ring) OffsetForTime(ts int64, limit ids.Offset) (found log.TimeOffset, ok bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.count {
		e := r.at(i)
		if e.next > limit {
			break
		}
		if e.timestamp < ts {
			continue
		}
		if found, ok, err = findTimestamp(e, ts, r.opts.MaxDecodedBytes); ok || err != nil {
			return found, ok, err
		}
	}
	return log.TimeOffset{}, false, nil
}

// MaxTimestamp returns the record below limit with the largest timestamp, the earliest of several; ok is false if there
// is none.
func (r *Ring) MaxTimestamp(limit ids.Offset) (found log.TimeOffset, ok bool, err error) {
	r.mu.Lock()
	largest := int64(math.MinInt64)
	for i := range r.count {
		if e := r.at(i); e.next <= limit {
			largest = max(largest, e.timestamp)
		}
	}
	r.mu.Unlock()
	if largest < 0 {
		return log.TimeOffset{}, false, nil
	}
	return r.OffsetForTime(largest, limit)
}

// findTimestamp returns the first record in e with a timestamp >= ts.
func findTimestamp(e *entry, ts int64, maxDecodedBytes int) (log.TimeOffset, bool, error) {
	h, err := recordbatch.ParseHeader(e.data)
	if err != nil {
		return log.TimeOffset{}, false, err
	}
	it, err := recordbatch.NewRecordReader(e.data, maxDecodedBytes)
	if err != nil {
		return log.TimeOffset{}, false, err
	}
	defer it.Close()
	for it.Next() {
		if it.Record.Timestamp >= ts {
			return log.TimeOffset{
				Offset: ids.Offset(it.Record.Offset), Timestamp: it.Record.Timestamp,
				Epoch: ids.LeaderEpoch(h.LeaderEpoch),
			}, true, nil
		}
	}
	return log.TimeOffset{}, false, it.Err()
}

// Producers iterates over a snapshot of the idempotent producer state.
func (r *Ring) Producers(yield func(log.ProducerState) bool) {
	r.mu.Lock()
	var states []log.ProducerState
	if r.producers != nil {
		states = r.producers.States()
	}
	r.mu.Unlock()
	for _, p := range states {
		if !yield(p) {
			return
		}
	}
}

// AdvanceStart raises the start offset and evicts the batches that are entirely below it.
func (r *Ring) AdvanceStart(to ids.Offset) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if to > r.end {
		return &errcode.RangeError{Requested: int64(to), Start: int64(r.start), End: int64(r.end)}
	}
	for r.count > 0 && r.at(0).next <= to {
		r.evictOldestLocked()
	}
	r.start = max(r.start, to)
	return nil
}

// Close discards all data and rejects further appends. Its argument is ignored.
func (r *Ring) Close(bool) error {
	r.opts.Evictor.remove(r)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	for r.count > 0 {
		r.evictOldestLocked()
	}
	if r.producers != nil {
		r.producers.SetMemory(nil, r.opts.Owner)
	}
	r.start, r.entries, r.head, r.producers = r.end, nil, 0, nil
	return nil
}

// Delete is equivalent to Close.
func (r *Ring) Delete() error { return r.Close(false) }

// SetFloor does nothing, because a ring evicts by size regardless of the high watermark.
func (r *Ring) SetFloor(ids.Offset) {}

// RequestSync does nothing, because a ring has no files.
func (r *Ring) RequestSync() {}

// SyncNow does nothing and returns the end.
func (r *Ring) SyncNow() (ids.Offset, error) { return r.Bounds().End, nil }
