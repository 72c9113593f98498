package cache

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

// WatchRequest selects the keys and the start of a watch.
type WatchRequest struct {
	Key      string
	Prefix   bool       // Key is a prefix
	From     ids.Offset // first change to deliver, or NoOffset for new changes only
	Retained bool       // start with the current values; requires From to be NoOffset
	// ProgressInterval, if not 0, is how often an idle watch advances its position past the changes to other keys.
	ProgressInterval time.Duration
}

// Event is a change to a key, or its current value.
type Event struct {
	Key     string
	Value   []byte // nil for a delete
	Offset  ids.Offset
	Version uint64 // 0 for a delete
	Expires int64  // Unix ms, or 0 for never
}

// LaggedError ends a watch whose next record was removed by compaction.
type LaggedError struct{ ResumeFrom ids.Offset }

// Error implements the error interface.
func (e *LaggedError) Error() string {
	return fmt.Sprintf("cache: the watch fell behind at offset %d", e.ResumeFrom)
}

// Watch is a filtered cursor over a shard's log. It has no queue: the machine only records the range of offsets that
// holds unread changes. Its methods must not be called concurrently.
type Watch struct {
	ResumeOffset  ids.Offset // end of the log when the watch began
	Resnapshot    bool       // the requested history was compacted, so the watch starts with the current values
	SnapshotCount int        // number of current values with which the watch starts

	table    Table
	term     *replica.Term
	key      string // including the key space
	prefix   bool
	snapshot []ids.Offset // unread current values, ascending
	charged  int64        // memory of snapshot
	wake     chan struct{}
	progress <-chan time.Time // ticks of WatchRequest.ProgressInterval, or nil
	reported ids.Offset       // the position at the start, or when Wait last returned 0

	encodings    *encodings
	largestValue *atomic.Int64 // of the machine

	mu        sync.Mutex // guards the fields below
	next, end ids.Offset // unread range
	err       error
}

// Watch starts a watch, which the caller must close. It returns an *errcode.RangeError if r.From is in the future.
func (t Table) Watch(ctx context.Context, r WatchRequest) (*Watch, error) {
	switch {
	case !t.durable:
		return nil, errNotDurable
	case len(r.Key) > MaxKeyBytes:
		return nil, errKeyTooLong
	}
	w := &Watch{table: t, key: valueSpace + r.Key, prefix: r.Prefix, wake: make(chan struct{}, 1)}
	t.store.metrics.watches.Inc()
	err := t.transact(ctx, true, func(m *machine, tx *projection.Tx) error { return m.addWatch(tx, w, r) })
	if err == nil && r.From != ids.NoOffset {
		w.Resnapshot, err = w.isCompacted(ctx, r.From)
	}
	if err == nil && w.Resnapshot {
		r.From, r.Retained = ids.NoOffset, true
		err = t.transact(ctx, true, func(m *machine, tx *projection.Tx) error { return m.addWatch(tx, w, r) })
	}
	if err != nil {
		w.Close()
		return nil, err
	}
	slices.Sort(w.snapshot)
	w.progress = time.Tick(r.ProgressInterval)
	w.reported = w.ResumeOffset
	if r.From != ids.NoOffset {
		w.reported = r.From
	}
	return w, nil
}

// addWatch positions and registers w.
func (m *machine) addWatch(tx *projection.Tx, w *Watch, r WatchRequest) error {
	end := tx.Applied()
	if r.From > end {
		return &errcode.RangeError{Requested: int64(r.From), End: int64(end)}
	}
	w.term, w.ResumeOffset, w.next, w.end = m.term, end, end, end
	if r.From != ids.NoOffset {
		w.next = r.From
	}
	if r.Retained {
		m.items.Ascend(m.items.pivot([]byte(w.key)), func(it *item) bool {
			matches := w.matches(it.key())
			if matches && it.liveAt(tx.Now().UnixMilli()) {
				w.snapshot = append(w.snapshot, it.offset)
			}
			return matches
		})
		size := 8 * int64(cap(w.snapshot))
		if !m.table.store.admitSnapshot(size) {
			return errNoSnapshotMemory
		}
		w.SnapshotCount, w.charged = len(w.snapshot), size
	}
	if m.encodings == nil {
		m.encodings = newEncodings(m.table.store.encodings)
	}
	w.encodings, w.largestValue = m.encodings, m.largestValue
	if m.watches[w.bucket()] == nil {
		m.watches[w.bucket()] = map[*Watch]struct{}{}
	}
	m.watches[w.bucket()][w] = struct{}{}
	return nil
}

// isCompacted reports whether any record in [from, w.ResumeOffset) is missing from the log.
func (w *Watch) isCompacted(ctx context.Context, from ids.Offset) (bool, error) {
	for slots := w.table.store.scanSlots; from < w.ResumeOffset; {
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
		next, err := readPage(ctx, w.term, from, w.ResumeOffset, pageBytes, func(record) {})
		<-slots
		if err != nil || next == from {
			return true, err
		}
		from = next
	}
	return false, nil
}

// Shard returns the shard that w follows.
func (w *Watch) Shard() ids.ShardID { return w.table.runtime.ID() }

// Ended returns the error that ended the leadership term of w, or nil.
func (w *Watch) Ended() error { return w.term.Ended() }

// Position returns the offset at which a new watch would continue w. ok is false until all current values are read.
func (w *Watch) Position() (next ids.Offset, ok bool) {
	next, _, _ = w.unread()
	return next, len(w.snapshot) == 0
}

// bucket returns w's key in machine.watches.
func (w *Watch) bucket() string {
	if w.prefix {
		return ""
	}
	return w.key
}

func (w *Watch) matches(key []byte) bool {
	if w.prefix {
		key = key[:min(len(key), len(w.key))]
	}
	return string(key) == w.key
}

// notify extends the unread range to include offset.
func (w *Watch) notify(offset ids.Offset) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.next == w.end {
		w.next = offset
	}
	w.end = offset + 1
	w.signal()
}

// fail ends the watch. If it has read all its events, its position advances to applied, so that it can resume even if
// the changes to other keys have been compacted.
func (w *Watch) fail(err error, applied ids.Offset) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.skipToLocked(applied)
	w.err = err
	w.signal()
}

// skipToLocked moves a watch without unread events to applied. The caller runs in the machine, so notify has been
// called for every matching change below applied.
func (w *Watch) skipToLocked(applied ids.Offset) {
	if w.next == w.end && applied > w.next {
		w.next, w.end = applied, applied
	}
}

// skipOtherKeys advances the position of an idle watch to the end of the log.
func (w *Watch) skipOtherKeys() {
	// Do fails only if the term has ended, which fails the watch.
	_ = w.table.runtime.Do(func(m *machine, tx *projection.Tx) error {
		// The machine of a later term has not notified this watch.
		if _, registered := m.watches[w.bucket()][w]; registered {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.skipToLocked(tx.Applied())
		}
		return nil
	})
}

func (w *Watch) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func (w *Watch) unread() (next, end ids.Offset, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.next, w.end, w.err
}

// Wait blocks until Read can make progress, and returns an estimate of the most bytes that it will load. It returns 0
// if there is nothing to read, but Position has advanced; see WatchRequest.ProgressInterval.
func (w *Watch) Wait(ctx context.Context) (int64, error) {
	for ctx.Err() == nil {
		if next, end, err := w.unread(); err != nil || next < end || len(w.snapshot) > 0 {
			return pageBytes + w.largestValue.Load(), err
		}
		select {
		case <-w.wake:
		case <-w.progress:
			// Read also passes other keys, so compare with the last report, and not with the position before the skip.
			w.skipOtherKeys()
			if next, _, _ := w.unread(); next > w.reported {
				w.reported = next
				return 0, nil
			}
		case <-ctx.Done():
		}
	}
	return 0, context.Cause(ctx)
}

// Read calls yield for the events in the next page of the log, which may have none. An event's value is valid only
// during the call. Any error, such as a *LaggedError, ends the watch.
func (w *Watch) Read(ctx context.Context, yield func(Event)) error {
	emit := func(it record) {
		if w.matches(it.key) {
			e := Event{Key: string(it.key[len(valueSpace):]), Value: it.value, Offset: it.offset, Expires: it.expires}
			if it.value != nil {
				e.Version = it.base + uint64(it.offset)
			}
			yield(e)
		}
	}
	if len(w.snapshot) > 0 {
		return w.readSnapshot(ctx, emit)
	}
	from, end, err := w.unread()
	if err != nil || from == end {
		return err
	}
	next, err := readPage(ctx, w.term, from, end, pageBytes, emit)
	if err == nil && next == from {
		return w.lagged(from)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.next = next
	return err
}

func (w *Watch) readSnapshot(ctx context.Context, emit func(record)) error {
	from := w.snapshot[0]
	next, err := readPage(ctx, w.term, from, w.snapshot[len(w.snapshot)-1]+1, pageBytes, func(it record) {
		if it.offset == w.snapshot[0] {
			emit(it)
			w.snapshot = w.snapshot[1:]
		}
	})
	if err == nil && next == from {
		return w.lagged(from) // resuming there takes a new snapshot
	}
	if len(w.snapshot) == 0 {
		w.releaseSnapshot()
	}
	return err
}

func (w *Watch) lagged(at ids.Offset) error {
	w.table.store.metrics.lagged.Inc()
	return &LaggedError{ResumeFrom: at}
}

func (w *Watch) releaseSnapshot() {
	w.table.store.snapshots.Release(w.charged)
	w.snapshot, w.charged = nil, 0
}

// Close ends the watch. It must be called exactly once.
func (w *Watch) Close() {
	w.releaseSnapshot()
	w.table.store.metrics.watches.Dec()
	// Do fails only if the term has ended, which removes all watches.
	_ = w.table.runtime.Do(func(m *machine, _ *projection.Tx) error {
		if delete(m.watches[w.bucket()], w); len(m.watches[w.bucket()]) == 0 {
			delete(m.watches, w.bucket())
		}
		if len(m.watches) == 0 {
			m.encodings.close()
			m.encodings = nil
		}
		return nil
	})
}
