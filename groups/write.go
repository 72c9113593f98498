package groups

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/invariant"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// maxBatchBytes is the size at which a new batch is started. One request's records are never split, so they are
	// written atomically.
	maxBatchBytes = 1 << 20
	// maxQueuedBytes is the size of the write queue above which offset commits are rejected.
	maxQueuedBytes = 64 << 20
	// recordOverhead is the approximate size of a record, excluding its key and value.
	recordOverhead = 24
)

var (
	// ErrTooLarge is returned when a request's records do not fit in one log batch.
	ErrTooLarge = errcode.New(errcode.InvalidCommitOffsetSize, "groups: too large to be stored")
	// ErrTooManyGroups is returned when a new group would exceed Options.MaxGroups.
	ErrTooManyGroups = errcode.New(errcode.GroupMaxSizeReached, "groups: too many groups on this node")

	errCommitTimeout = errors.New("groups: timed out waiting for the write to commit")
)

// writer is a shard's write queue. It is guarded by the shard's lock. One batch is in flight at a time, and requests
// that arrive meanwhile share the next batch (group commit).
//
// There is no permanent writer goroutine. The first caller of flush writes until it would have to wait for a commit,
// and the commit callback continues on a new goroutine.
type writer struct {
	queue       []*batch // not appended yet, oldest first
	queuedBytes int      // bytes in queue
	inFlight    *batch   // being appended or awaiting its commit
	writing     bool     // the write loop is running or awaiting a commit in this term
	appending   bool     // Shard.Append is running, possibly for an earlier term
	spare       []byte   // buffer to reuse for the next batch
}

// batch is a record batch to write, with the changes to apply and the waiters to notify when it commits.
type batch struct {
	term     uint64
	builder  *recordbatch.Builder
	bytes    []byte    // the encoded batch, once built
	deadline time.Time // when the waiters time out

	changes []offsetChange
	waiters []batchWaiter
	// deletesGroup is set if a group was already removed from memory, so a failed write requires a reload.
	deletesGroup bool

	// notified is set once the log has reported the commit result. handedOff is set if the write loop returned before
	// that.
	notified, handedOff bool
	err                 error // the commit result
}

// offsetChange is an update or deletion of an offset, applied when its batch commits.
type offsetChange struct {
	e       *groupEntry
	key     offsetKey
	value   offset
	deleted bool
}

// batchWaiter is a request or group waiting for a batch to commit. Exactly one of doneItems, done and group is set.
type batchWaiter struct {
	itemErrs []error // passed to doneItems

	doneItems func(err error, itemErrs []error)
	done      func(err error)
	isCommit  bool // count the result in the offset commit metric

	group      *groupEntry // the group whose record is in the batch
	generation int32
}

// nextDeadline returns when the oldest waiter times out, or the zero time if no commit is being awaited.
func (w *writer) nextDeadline() time.Time {
	switch {
	case w.inFlight != nil && len(w.inFlight.waiters) > 0 && w.inFlight.handedOff:
		return w.inFlight.deadline
	case w.inFlight != nil && w.inFlight.handedOff:
		for _, b := range w.queue {
			if len(b.waiters) > 0 {
				return b.deadline
			}
		}
	}
	return time.Time{}
}

// batchWithCapacityLocked returns the last queued batch if size more bytes fit in it, and otherwise queues a new
// batch.
func (s *shard) batchWithCapacityLocked(size int) *batch {
	if n := len(s.queue); n > 0 {
		if b := s.queue[n-1]; b.builder.Size()+size <= maxBatchBytes {
			return b
		}
	}
	buf := s.spare
	s.spare = nil
	b := &batch{
		term: s.term, deadline: s.c.now().Add(s.c.opts.CommitTimeout),
		builder: recordbatch.NewBuilder(buf[:0], recordbatch.BuilderOptions{}),
	}
	s.queue = append(s.queue, b)
	return b
}

// addRecordLocked adds a record to the queued batch b. A nil value is a tombstone.
func (s *shard) addRecordLocked(b *batch, now time.Time, key, value []byte) {
	before := b.builder.Size()
	b.builder.Append(now.UnixMilli(), key, value)
	s.queuedBytes += b.builder.Size() - before
}

// queueGroupLocked queues a record with the group's current state.
func (s *shard) queueGroupLocked(e *groupEntry) {
	rec := e.g.record()
	s.key = appendGroupKey(s.key[:0], e.key)
	s.value = appendGroupValue(s.value[:0], rec)
	b := s.batchWithCapacityLocked(len(s.key) + len(s.value) + recordOverhead)
	s.addRecordLocked(b, s.c.now(), s.key, s.value)
	if cap(s.value) > maxBatchBytes {
		s.value = nil // do not retain an unusually large buffer
	}
	b.waiters = append(b.waiters, batchWaiter{group: e, generation: rec.Generation})
	e.hasRecord = true
	if len(rec.Members) > 0 {
		s.c.metrics.rebalances.Inc()
	}
}

// queueChangeLocked adds an offset record or tombstone for ch to b.
func (s *shard) queueChangeLocked(b *batch, now time.Time, ch offsetChange) {
	s.key = appendOffsetKey(s.key[:0], ch.e.key, s.topics.id(ch.key), ch.key.partition())
	var value []byte
	if !ch.deleted {
		s.value = appendOffsetValue(s.value[:0], &ch.value)
		value = s.value
	}
	s.addRecordLocked(b, now, s.key, value)
	b.changes = append(b.changes, ch)
	ch.e.pendingChanges++
}

// flush writes the queued batches, unless a write is already in progress. The caller must not hold the shard's lock.
func (s *shard) flush() {
	s.mu.Lock()
	if s.writing || s.appending || len(s.queue) == 0 || s.state != shardReady && s.state != shardDraining {
		s.mu.Unlock()
		return
	}
	s.writing = true
	term := s.term
	s.mu.Unlock()
	s.writeLoop(term)
}

// writeLoop writes batches until the queue is empty, the term changes, or a batch does not commit immediately. In the
// last case onCommit resumes the loop.
func (s *shard) writeLoop(term uint64) {
	for {
		b, to := s.nextBatch(term)
		if b == nil {
			return
		}
		next, err := b.append(to)
		if s.finishAppend(b) {
			return
		}
		if err == nil {
			to.Wait(next, func(err error) { s.onCommit(b, err) })
			to.Commit(false)
			if s.handOff(b) {
				return
			}
			err = b.err
		}
		if !s.finishBatch(b, err) {
			return
		}
	}
}

// nextBatch dequeues the oldest batch and marks it in flight. It returns nil if the queue is empty or the term has
// changed.
func (s *shard) nextBatch(term uint64) (*batch, Shard) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.term != term {
		return nil, nil
	}
	if len(s.queue) == 0 {
		s.writing = false
		s.signalIdleLocked()
		s.resetTimerLocked()
		return nil, nil
	}
	b := s.queue[0]
	s.queue[0] = nil
	s.queue = s.queue[1:]
	s.queuedBytes -= b.builder.Size() - recordbatch.HeaderSize
	s.inFlight = b
	s.appending = true
	return b, s.log
}

func (b *batch) append(to Shard) (next ids.Offset, err error) {
	if b.bytes, err = b.builder.Build(); err != nil {
		return 0, errcode.Newf(errcode.RecordListTooLarge, "build batch: %w", err)
	}
	_, next, err = to.Append(b.bytes)
	return next, err
}

// finishAppend records that the append of b has returned. It reports whether the shard was unloaded in the meantime,
// and if so starts any load that was waiting for the append.
func (s *shard) finishAppend(b *batch) (stale bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.appending = false
	if b.term == s.term {
		return false
	}
	if s.loadAfterAppend {
		s.loadAfterAppend = false
		s.startLoadLocked()
	}
	return true
}

// onCommit receives b's commit result from the log. It must not block, so if the write loop has already returned, it
// resumes the loop on a new goroutine.
func (s *shard) onCommit(b *batch, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b.notified, b.err = true, err
	if !b.handedOff || b.term != s.term || s.state == shardClosed {
		return
	}
	s.c.wg.Go(func() {
		if s.finishBatch(b, b.err) {
			s.writeLoop(b.term)
		}
	})
}

// handOff leaves the rest of the write loop to onCommit and returns true, unless b's commit result has already
// arrived.
func (s *shard) handOff(b *batch) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b.notified {
		return false
	}
	b.handedOff = true
	if b.term == s.term {
		s.resetTimerLocked()
	}
	return true
}

// finishBatch applies the result of writing b and notifies its waiters. It reports whether the write loop should
// continue.
func (s *shard) finishBatch(b *batch, err error) bool {
	var out outbox
	s.mu.Lock()
	if b.term != s.term {
		s.mu.Unlock()
		return false // unloading already failed the waiters
	}
	if err == nil {
		err = s.checkCommittedLocked(b)
	}
	s.inFlight = nil
	loaded := true
	switch {
	case err == nil:
		s.failures = 0
		s.applyLocked(b)
		s.notifyWaitersLocked(b, nil, &out)
	case !b.deletesGroup && isCleanRejection(err):
		// Nothing was written, and the state machines handle the error, so no reload is needed.
		s.discardChangesLocked(b)
		s.notifyWaitersLocked(b, err, &out)
		s.c.metrics.writeFailures.Inc()
	default:
		s.failures++
		s.c.metrics.writeFailures.Inc()
		s.c.logger.Warn("failed to write group records; reloading shard", zap.Int32("shard", s.index), zap.Error(err))
		s.inFlight = b // so that unloading fails its waiters
		if s.state == shardDraining {
			s.unloadLocked(clientError(err), &out)
			s.state = shardClosed
			s.signalIdleLocked()
		} else {
			s.reloadLocked(clientError(err), &out)
		}
		loaded = false
	}
	if loaded && cap(b.bytes) <= 2*maxBatchBytes {
		s.spare = b.bytes
	}
	s.resetTimerLocked()
	s.mu.Unlock()
	out.send()
	return loaded
}

// checkCommittedLocked checks the write queue's invariants before the committed batch b is applied. A violation is
// handled like a failed write, which reloads the shard from its log.
func (s *shard) checkCommittedLocked(b *batch) error {
	return errors.Join(
		invariant.Check(s.inFlight == b, "only the in-flight batch commits"),
		invariant.Check(s.state == shardReady || s.state == shardDraining, "batches are applied only to a loaded shard"),
		invariant.Check(len(s.queue) > 0 || s.queuedBytes == 0, "an empty write queue holds no bytes"),
	)
}

// isCleanRejection reports whether a write error left the log unchanged and usable.
func isCleanRejection(err error) bool {
	k := errcode.Of(err)
	return k == errcode.Overloaded || k == errcode.RecordListTooLarge
}

// applyLocked applies a committed batch's offset changes in memory.
func (s *shard) applyLocked(b *batch) {
	for i := range b.changes {
		ch := &b.changes[i]
		e := ch.e
		e.pendingChanges--
		if e.removed {
			continue
		}
		if ch.deleted {
			if _, ok := e.offsets[ch.key]; ok {
				delete(e.offsets, ch.key)
				s.topics.addCount(ch.key, -1)
			}
			continue
		}
		if e.offsets == nil {
			e.offsets = map[offsetKey]offset{}
		}
		n := len(e.offsets)
		e.offsets[ch.key] = ch.value
		if len(e.offsets) > n {
			s.topics.addCount(ch.key, 1)
		}
	}
}

// discardChangesLocked stops counting the offset changes of a rejected batch as pending.
func (s *shard) discardChangesLocked(b *batch) {
	for i := range b.changes {
		b.changes[i].e.pendingChanges--
	}
}

// notifyWaitersLocked passes the result of b's write to its waiters. Their callbacks are added to out.
func (s *shard) notifyWaitersLocked(b *batch, err error, out *outbox) {
	clientErr := clientError(err)
	now := s.c.now()
	for i := range b.waiters {
		a := &b.waiters[i]
		switch {
		case a.group != nil:
			if e := a.group; !e.removed && s.state == shardReady {
				e.g.onWritten(now, a.generation, clientErr, &out.fx)
				s.applyEffectsLocked(e, &out.fx)
			}
		case a.doneItems != nil:
			if a.isCommit {
				s.c.metrics.commitDone(clientErr)
			}
			out.calls = append(out.calls, func() { a.doneItems(clientErr, a.itemErrs) })
		default:
			out.calls = append(out.calls, func() { a.done(clientErr) })
		}
	}
	b.waiters = nil
}

// expireWaitersLocked fails the waiters whose commit timeout has passed. Their writes may still commit later.
func (s *shard) expireWaitersLocked(now time.Time, out *outbox) {
	if b := s.inFlight; b != nil && b.handedOff && !now.Before(b.deadline) {
		s.notifyWaitersLocked(b, errCommitTimeout, out)
	}
	for _, b := range s.queue {
		if s.inFlight != nil && s.inFlight.handedOff && !now.Before(b.deadline) {
			s.notifyWaitersLocked(b, errCommitTimeout, out)
		}
	}
}

// abort discards all pending batches and fails the waiting requests with cause. Groups are aborted separately.
func (w *writer) abort(cause error, out *outbox) {
	all := w.queue
	if w.inFlight != nil {
		all = append([]*batch{w.inFlight}, all...)
	}
	for _, b := range all {
		for i := range b.waiters {
			switch a := &b.waiters[i]; {
			case a.doneItems != nil:
				out.calls = append(out.calls, func() { a.doneItems(cause, a.itemErrs) })
			case a.done != nil:
				out.calls = append(out.calls, func() { a.done(cause) })
			}
		}
		b.waiters, b.changes = nil, nil
	}
	w.queue, w.queuedBytes, w.inFlight, w.writing = nil, 0, nil, false
}
