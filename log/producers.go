package log

import (
	"math"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// DefaultMaxProducers is the default limit on idempotent producers tracked per shard.
	DefaultMaxProducers = 100_000
	// DefaultProducerBatches is the default number of recent batches tracked per producer to detect duplicates.
	DefaultProducerBatches = 64
)

// ProducerState is a snapshot of one idempotent producer's state.
type ProducerState struct {
	ID               int64
	Epoch            int16
	LastSequence     int32      // -1 if there is no batch in this epoch
	LastTimestamp    int64      // max timestamp of the last batch in milliseconds, or -1
	LastWrite        int64      // time of the last append in Unix milliseconds
	CoordinatorEpoch int32      // of the last marker, or -1
	TxnStart         ids.Offset // first offset of the open transaction, or -1
}

// NativeProducer is the producer ID bit that distinguishes native protocol clients from Kafka clients. A native
// producer's sequence number counts batches instead of records.
const NativeProducer int64 = 1 << 62

// IsNativeProducer reports whether id belongs to a native protocol client.
func IsNativeProducer(id int64) bool { return id > 0 && id&NativeProducer != 0 }

// NativeSequence returns the low 31 bits of a native producer's sequence number, as stored in a batch header.
func NativeSequence(seq uint64) int32 { return int32(seq & math.MaxInt32) }

// batchMetadata describes one of a producer's recent batches, for duplicate detection.
type batchMetadata struct {
	first, last int32      // sequence range; for a native producer, the sequence and the last offset delta
	base        ids.Offset // offset of the first record
	timestamp   int64      // largest timestamp
}

// next returns the offset after the batch.
func (b *batchMetadata) next(producer int64) ids.Offset {
	if IsNativeProducer(producer) {
		return b.base + ids.Offset(b.last) + 1
	}
	return b.base + ids.Offset(b.span())
}

// span returns the number of offsets in a Kafka producer's batch.
func (b *batchMetadata) span() int64 {
	if b.last >= b.first {
		return int64(b.last) - int64(b.first) + 1
	}
	return int64(math.MaxInt32) - int64(b.first) + 1 + int64(b.last) + 1 // wrapped past 2^31-1
}

// producer is the idempotence state of one producer ID.
type producer struct {
	id        int64
	lastWrite int64           // milliseconds
	recent    []batchMetadata // latest batches of the current epoch, oldest first
	epoch     int16
	retried   bool  // a duplicate arrived; see expireIdle
	lastSeq   int32 // -1 when no batch of this epoch was seen
	// nextSeq is a native producer's next 64-bit sequence number. It is 0 (unknown) from recovery until the next
	// append, because files store only 31 bits.
	nextSeq uint64

	txnStart         ids.Offset // NoOffset outside a transaction
	markerEnd        ids.Offset // after the last marker that invalidates a Verification; not stored
	markerSerial     int64      // the highest EndTransaction.Serial in coordinatorEpoch; not stored
	coordinatorEpoch int32

	memory *budget.Budget // the account of the user that added it, or nil for producerTable.memory
	node   list.Node[producer]
}

// producerTable tracks a log's idempotent producers, with LRU eviction. It is guarded by Log.mu.
type producerTable struct {
	byID    map[int64]*producer // allocated on first use
	lru     list.List[producer] // least recently used first
	limit   int                 // maximum number of producers
	window  int                 // maximum batches per producer
	evicted int                 // total number of evictions
	producerMemory
	loadedAt int64 // when the table was recovered from disk, in Unix milliseconds
	transactionTable
	recordIDs recordIDTable
	// generationStarts is the number of consecutive generation-start batches at the end of the log.
	generationStarts uint32
	stopOffset       ids.Offset // from the latest AppendInput
}

// local returns the producer with the given ID, unless its last batch was copied by a mirror that has stopped.
// Otherwise a local producer's batch could be taken for a duplicate, and acknowledged without being stored.
func (t *producerTable) local(id int64) *producer {
	p := t.byID[id]
	if p != nil && len(p.recent) > 0 && p.recent[len(p.recent)-1].base < t.stopOffset {
		return nil
	}
	return p
}

func newProducerTable(limit, window int) *producerTable {
	return &producerTable{limit: limit, window: window}
}

func (t *producerTable) len() int { return len(t.byID) }

// check validates the epoch and sequence number of a Kafka producer's batch (KIP-360, KAFKA-15591). For a duplicate
// it returns the original batch.
func (t *producerTable) check(in *AppendInput) (dup *batchMetadata, err error) {
	h := &in.Header
	p := t.local(h.ProducerID)
	onlyMarkers := p != nil && p.epoch == h.ProducerEpoch && p.lastSeq < 0
	switch {
	case p == nil, onlyMarkers && in.ResumeAfterMarker:
		if in.RequireFirstSequence && h.BaseSequence != 0 {
			// The producer's first batch may still be in flight. Accepting this one would lose it.
			return nil, ErrOutOfOrderSequence
		}
		return nil, nil
	case h.ProducerEpoch < p.epoch:
		return nil, ErrInvalidProducerEpoch
	case h.ProducerEpoch > p.epoch:
		if h.BaseSequence != 0 {
			return nil, ErrOutOfOrderSequence
		}
		return nil, nil
	}
	last := h.LastSequence()
	// The batches below stopOffset are another cluster's, so a match with one of them is not a duplicate; see local.
	for i := len(p.recent) - 1; i >= 0 && p.recent[i].base >= t.stopOffset; i-- {
		if p.recent[i].first == h.BaseSequence && p.recent[i].last == last {
			p.retried = true
			return &p.recent[i], nil
		}
	}
	next := int32(0)
	if p.lastSeq >= 0 {
		next = recordbatch.NextSequence(p.lastSeq, 1)
	}
	if h.BaseSequence != next {
		return nil, ErrOutOfOrderSequence
	}
	return nil, nil
}

// checkNative validates a native producer's 64-bit sequence number. If seq matches a recent batch, it returns that
// batch without comparing payloads.
func (t *producerTable) checkNative(id int64, seq uint64) (dup *batchMetadata, err error) {
	p := t.local(id)
	if p == nil || p.lastSeq < 0 {
		if seq != 0 {
			return nil, &errcode.SequenceError{Reason: errcode.SequenceUnknownProducer}
		}
		return nil, nil
	}
	next := p.nextNative(seq)
	switch {
	case seq == next:
		return nil, nil
	case seq > next:
		return nil, &errcode.SequenceError{Reason: errcode.SequenceGap, Expected: next}
	}
	if next-seq <= math.MaxInt32 { // beyond this, the stored 31 bits are ambiguous
		for i := len(p.recent) - 1; i >= 0 && p.recent[i].base >= t.stopOffset; i-- {
			if p.recent[i].first == NativeSequence(seq) {
				p.retried = true
				return &p.recent[i], nil
			}
		}
	}
	return nil, &errcode.SequenceError{Reason: errcode.SequenceExpired}
}

// nextNative returns a native producer's next expected sequence number. If only the low 31 bits are known, it returns
// the matching value closest to seq.
func (p *producer) nextNative(seq uint64) uint64 {
	if p.nextSeq != 0 {
		return p.nextSeq
	}
	ahead := (int64(NativeSequence(seq)) - int64(p.lastSeq) - 1) & math.MaxInt32
	if ahead > math.MaxInt32/2 || uint64(ahead) > seq {
		ahead -= math.MaxInt32 + 1
	}
	return seq - uint64(ahead) // wraps correctly if ahead is negative
}

// appendNative is like append, and also stores a native producer's full sequence number.
func (t *producerTable) appendNative(h *recordbatch.Header, seq uint64, base ids.Offset, now int64) {
	t.append(h, base, now)
	t.byID[h.ProducerID].nextSeq = seq + 1
}

// append updates the producer's state for a batch appended at base. now is in Unix milliseconds.
func (t *producerTable) append(h *recordbatch.Header, base ids.Offset, now int64) {
	p := t.byID[h.ProducerID]
	if p == nil {
		p = t.insert(h.ProducerID, h.ProducerEpoch)
	} else {
		t.lru.MoveToBack(&p.node)
	}
	p.lastWrite, p.retried = now, false
	if h.ProducerEpoch != p.epoch {
		p.epoch, p.lastSeq, p.recent = h.ProducerEpoch, -1, nil
	}
	if h.BaseSequence < 0 {
		return // a marker carries no sequence
	}
	if IsNativeProducer(h.ProducerID) {
		p.lastSeq, p.nextSeq = h.BaseSequence, 0
		p.addBatch(batchMetadata{
			first: h.BaseSequence, last: h.LastOffsetDelta, base: base, timestamp: h.MaxTimestamp,
		}, t.window)
		return
	}
	p.lastSeq = h.LastSequence()
	p.addBatch(batchMetadata{first: h.BaseSequence, last: p.lastSeq, base: base, timestamp: h.MaxTimestamp}, t.window)
}

// addBatch adds b to the producer's recent batches, keeping at most window of them.
func (p *producer) addBatch(b batchMetadata, window int) {
	if len(p.recent) < window {
		if p.recent == nil {
			p.recent = make([]batchMetadata, 0, min(window, 2))
		}
		p.recent = append(p.recent, b)
		return
	}
	copy(p.recent, p.recent[1:])
	p.recent[len(p.recent)-1] = b
}

// batchesBelow returns the recent batches that start below off.
func (p *producer) batchesBelow(off ids.Offset) []batchMetadata {
	n := len(p.recent)
	for n > 0 && p.recent[n-1].base >= off {
		n--
	}
	return p.recent[:n]
}

// below returns a copy of t without the batches at or after off, and without the producers that have no others. It
// omits record IDs and transactions: in a log that starts at off, those begin with their next batch.
func (t *producerTable) below(off ids.Offset) *producerTable {
	out := newProducerTable(t.limit, t.window)
	for p := range t.lru.All() {
		batches := p.batchesBelow(off)
		if len(batches) == 0 {
			continue
		}
		q, last := out.insert(p.id, p.epoch), batches[len(batches)-1]
		q.lastWrite, q.lastSeq, q.recent = p.lastWrite, last.last, slices.Clone(batches)
		if IsNativeProducer(p.id) {
			q.lastSeq = last.first
		}
	}
	return out
}

// insert adds a producer and evicts the least recently used one if the table is full. Producers with open
// transactions are exempt.
func (t *producerTable) insert(id int64, epoch int16) *producer {
	if t.byID == nil {
		t.byID = make(map[int64]*producer)
	}
	p := &producer{id: id, epoch: epoch, lastSeq: -1, txnStart: ids.NoOffset, coordinatorEpoch: -1}
	t.byID[id] = p
	t.memory.Charge(producerMemoryBytes)
	t.lru.PushBack(p, &p.node)
	// Once p is at the front, all other producers have open transactions. The table then exceeds its limit, because the
	// caller still needs p.
	for len(t.byID) > t.limit && t.lru.Front() != p {
		if oldest := t.lru.Front(); oldest.inTransaction() {
			t.lru.MoveToBack(&oldest.node)
		} else {
			t.remove(oldest)
			t.evicted++
		}
	}
	return p
}

func (t *producerTable) remove(p *producer) {
	t.lru.Remove(&p.node)
	delete(t.byID, p.id)
	t.accountOf(p).Release(producerMemoryBytes)
}

// expire removes producers whose last write precedes before (Unix milliseconds) and returns their number.
func (t *producerTable) expire(before int64) int {
	n := 0
	for t.lru.Len() > 0 && t.lru.Front().lastWrite < before {
		if p := t.lru.Front(); p.inTransaction() {
			// Forgetting the producer would lose its transaction. Move it out of the way, so that the loop reaches the
			// others and ends.
			p.lastWrite = before
			t.lru.MoveToBack(&p.node)
		} else {
			t.remove(p)
			n++
		}
	}
	if len(t.byID) == 0 {
		t.byID = nil
	}
	return n
}

// state returns a snapshot of p.
func (p *producer) state() ProducerState {
	s := ProducerState{
		ID: p.id, Epoch: p.epoch, LastSequence: p.lastSeq, LastTimestamp: -1, LastWrite: p.lastWrite,
		CoordinatorEpoch: p.coordinatorEpoch, TxnStart: p.txnStart,
	}
	if n := len(p.recent); n > 0 {
		s.LastTimestamp = p.recent[n-1].timestamp
	}
	return s
}

// ProducerTable tracks native producers' sequence numbers for an in-memory shard. It is not safe for concurrent use.
type ProducerTable struct{ t *producerTable }

// NewProducerTable returns a table with the given limits on producers and batches per producer. Zero selects the
// default.
func NewProducerTable(producers, batches int) *ProducerTable {
	if producers <= 0 {
		producers = DefaultMaxProducers
	}
	if batches <= 0 {
		batches = DefaultProducerBatches
	}
	return &ProducerTable{t: newProducerTable(producers, batches)}
}

// Check validates a native producer's sequence number before an append, and returns an *errcode.SequenceError if it
// is invalid, or ErrProducerMemoryFull. For a duplicate it returns the result of the original append and true.
func (p *ProducerTable) Check(in *AppendInput) (original AppendResult, dup bool, err error) {
	b, err := p.t.checkNative(in.Header.ProducerID, in.Sequence)
	switch {
	case err != nil:
		return AppendResult{}, false, err
	case b == nil:
		return AppendResult{}, false, p.t.admit(in)
	}
	return b.duplicateResult(in.Header.ProducerID), true, nil
}

// Append records a batch that was appended at base. now is in Unix milliseconds.
func (p *ProducerTable) Append(in *AppendInput, base ids.Offset, now int64) {
	p.t.appendNative(&in.Header, in.Sequence, base, now)
	p.t.chargeUser(in)
}

// Expire removes producers that have been idle for expiry, or for a shorter time if memory is low.
func (p *ProducerTable) Expire(now time.Time, expiry time.Duration) {
	p.t.expireIdle(now.UnixMilli(), expiry)
}

// SetMemory moves the table's charge to the account of owner in memory. Pass nil before discarding the table.
func (p *ProducerTable) SetMemory(memory *budget.Budget, owner budget.Owner) {
	p.t.setMemory(memory, owner)
}

// States returns a snapshot of all producers, least recently used first.
func (p *ProducerTable) States() []ProducerState { return p.t.states() }

func (t *producerTable) states() []ProducerState {
	states := make([]ProducerState, 0, t.len())
	for p := range t.lru.All() {
		states = append(states, p.state())
	}
	return states
}

// duplicateResult returns the AppendResult for a retry of the batch.
func (b *batchMetadata) duplicateResult(producer int64) AppendResult {
	return AppendResult{Base: b.base, Next: b.next(producer), Duplicate: true, MaxTimestamp: b.timestamp}
}
