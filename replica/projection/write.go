package projection

import (
	"fmt"
	"slices"
	"sync"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
)

const (
	// MaxInFlight is the number of batches that may await their commit. Requests that arrive while the pipeline is
	// full share a batch (group commit).
	MaxInFlight = 4
	// inlineSteps limits how long a caller runs the write loop for other requests before a goroutine takes over.
	inlineSteps = 8
	// maxSpareBytes is the size of the largest buffer that a session or a spare batch keeps for reuse.
	maxSpareBytes = 64 << 10
	// maxLargeBufferBytes is the size of the largest buffer in largeBuffers.
	maxLargeBufferBytes = 1 << 20
)

// largeBuffers holds buffers for large values and batches. Allocating them would cost more than the rest of the write.
var largeBuffers sync.Pool

// getLargeBuffer returns an empty buffer with a capacity of at least size bytes, and less than twice as many.
func getLargeBuffer(size int) *[]byte {
	b, _ := largeBuffers.Get().(*[]byte)
	if b == nil || cap(*b) < size || cap(*b) >= 2*size {
		return new(slices.Grow([]byte(nil), size))
	}
	*b = (*b)[:0]
	return b
}

// putLargeBuffer accepts nil.
func putLargeBuffer(b *[]byte) {
	if b != nil && cap(*b) <= maxLargeBufferBytes {
		largeBuffers.Put(b)
	}
}

// headState tracks the progress of the wait for the oldest pending batch to be committed or confirmed.
type headState uint8

const (
	headIdle    headState = iota // no wait is registered
	headWaiting                  // session.head is registered
	headDone                     // the result is in session.headErr
)

// flushAndUnlock runs the write loop unless it is already running, and releases the lock. s may be nil or unloaded.
func (r *Runtime[M]) flushAndUnlock(s *session[M]) {
	loaded := s != nil && s == r.session
	// A closed runtime needs the loop even without batches, to unload the machine.
	hasWork := loaded && (len(s.batches) > 0 || r.state != stateReady)
	if !hasWork || s.writing {
		r.resetTimerLocked()
		r.unlock(s)
		return
	}
	s.writing = true
	r.wg.Add(1)
	defer r.wg.Done()
	for range inlineSteps {
		if !r.stepLocked(s) {
			r.unlock(s)
			return
		}
	}
	r.writeInBackgroundLocked(s)
	r.unlock(s)
}

// writeInBackgroundLocked runs the write loop on a new goroutine.
func (r *Runtime[M]) writeInBackgroundLocked(s *session[M]) {
	s.writing = true
	r.wg.Go(func() {
		r.mu.Lock()
		for more := true; more; {
			more = r.stepLocked(s)
		}
		r.unlock(s)
	})
}

// stepLocked runs one step of the write loop, during which it may release the lock. It returns false, and ends the
// loop, if there is nothing to do until the next request or commit.
func (r *Runtime[M]) stepLocked(s *session[M]) bool {
	switch {
	case s != r.session:
		r.resetTimerLocked()
		return false
	case s.headState == headDone:
		// Only the oldest batch is awaited, so batches are applied and completed in log order.
		r.finishHeadLocked(s)
	case s.headState == headIdle && s.sent > 0:
		r.awaitHeadLocked(s)
	case s.resigned != nil && s.sent == 0:
		r.unloadLocked(s, s.resigned)
	case s.resigned == nil && s.canSend():
		r.sendLocked(s)
	case r.state == stateClosed && len(s.batches) == 0:
		r.unloadLocked(s, ErrClosed)
	default:
		s.writing = false
		r.resetTimerLocked()
		return false
	}
	// Run the callbacks before the next step, so that they stay in log order. Unlocking also resets the state of the
	// current request, whose batch, time and charge must not carry over to the hooks of the next batch.
	if len(s.calls) > 0 || s.current != nil || !s.now.IsZero() || s.admitted.account != nil {
		r.unlock(s)
		r.mu.Lock()
	}
	return true
}

// canSend reports whether the oldest unsent batch should be sent now. A barrier is confirmed only once it is the oldest
// batch, so the last one stays open to further reads until then.
func (s *session[M]) canSend() bool {
	if s.sent > 0 && s.sent == len(s.batches)-1 && s.batches[s.sent].isBarrier() {
		return false
	}
	return s.sent < min(len(s.batches), MaxInFlight)
}

// sendLocked appends the oldest unsent batch.
func (r *Runtime[M]) sendLocked(s *session[M]) {
	b := s.batches[s.sent]
	s.sent++
	if b.isBarrier() {
		return
	}
	// The append does I/O, so it runs without the lock. Appends stay in order because only one write loop runs.
	r.appending.Add(1)
	r.unlock(s)
	err := s.append(b.records, b.bytes, b.transactionState)
	r.appending.Done()
	r.mu.Lock()
	if err == nil || s != r.session { // an unloaded session has already failed its batches
		return
	}
	r.opts.OnWriteFailure()
	s.sent--
	dropped := slices.Clone(s.batches[s.sent:])
	if !isRejection(err) || r.ranAhead(dropped) {
		// The machine cannot continue: either the log is unusable or in an unknown state, or the machine reflects
		// records that will never be written.
		if isNotLeader(err) {
			s.resigned = err // the earlier batches may still commit, so their results come first
		} else {
			r.unloadLocked(s, err)
		}
		return
	}
	// The log and the machine are unchanged. The later batches fail too, because their requests may have read the
	// rejected records through Tx.Pending, and their offsets are no longer right.
	s.batches = slices.Delete(s.batches, s.sent, len(s.batches))
	s.next, s.overlay, s.indexed = b.records[0].Offset, nil, 0
	for _, b := range dropped {
		s.release(b)
		s.complete(b, err)
	}
}

// append encodes and appends records, on condition that they get the offsets that Put returned. size is batch.bytes.
func (s *session[M]) append(records []Record, size int, transactionState bool) error {
	buffer := &s.encoded
	if size > maxSpareBytes {
		buffer = getLargeBuffer(size + recordbatch.HeaderSize)
		defer putLargeBuffer(buffer)
	}
	var builder recordbatch.Builder
	builder.Reset((*buffer)[:0], recordbatch.BuilderOptions{TransactionState: transactionState})
	for i := range records {
		builder.Append(records[i].Timestamp, records[i].Key, records[i].Value)
	}
	encoded, err := builder.Build()
	if err != nil {
		return errcode.Newf(errcode.RecordListTooLarge, "build batch: %w", err)
	}
	if cap(encoded) <= maxSpareBytes {
		*buffer = encoded
	}
	h, err := recordbatch.ParseHeader(encoded)
	if err != nil {
		return err
	}
	_, err = s.term.Append(log.AppendInput{
		Batch: encoded, Header: h, Origin: log.OriginCoordinator, Conditional: true, Expected: records[0].Offset,
	})
	if err == nil {
		s.term.Commit(false)
	}
	return err
}

// awaitHeadLocked starts waiting for the oldest batch to be committed or, if it is a barrier, confirmed.
func (r *Runtime[M]) awaitHeadLocked(s *session[M]) {
	wait := (*replica.Term).Confirm
	if b := s.batches[0]; !b.isBarrier() {
		end := b.records[len(b.records)-1].Offset + 1
		if s.term.ReadLimit() >= end {
			s.headState, s.headErr = headDone, nil
			return
		}
		wait, s.head.Level, s.head.Until = (*replica.Term).Await, replica.Committed, end
	}
	s.headState = headWaiting
	r.unlock(s)
	waiting, err := wait(s.term, &s.head)
	r.mu.Lock()
	if !waiting {
		s.headState, s.headErr = headDone, err
	}
}

// onHead receives the result for the oldest batch. It must not block, so it resumes the write loop on a goroutine.
func (r *Runtime[M]) onHead(s *session[M], err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.headState, s.headErr = headDone, err
	if s == r.session && !s.writing {
		r.writeInBackgroundLocked(s)
	}
}

// finishHeadLocked applies the oldest batch and completes its requests.
func (r *Runtime[M]) finishHeadLocked(s *session[M]) {
	b, err := s.batches[0], s.headErr
	if err == nil {
		err = s.apply(b)
	}
	// An expired lease can fail a barrier before the term ends. That is no handover, so the machine is unloaded at once.
	termEnded := isNotLeader(err) && s.term.Ended() != nil
	if b.isBarrier() && termEnded {
		s.resigned = err // a handover does not wait for reads, so later batches may be committed
	} else if err != nil {
		// The batch has an unknown outcome or is only partly applied, so only a new load can establish the state.
		r.unloadLocked(s, err)
		return
	}
	if !b.isBarrier() { // a read does not show that the log accepts writes again
		r.failures = 0
	}
	s.batches, s.sent, s.headState = slices.Delete(s.batches, 0, 1), s.sent-1, headIdle
	s.release(b)
	s.complete(b, err)
	putLargeBuffer(b.large)
	if b.bytes <= maxSpareBytes {
		if b.large != nil {
			clear(b.records) // they would keep the buffer alive
		}
		*b = batch{records: b.records[:0], data: b.data[:0], replies: b.replies, charges: b.charges}
		spareBatches.Put(b)
	}
}

// apply applies the records of a committed batch to the machine, after which they are no longer pending.
func (s *session[M]) apply(b *batch) error {
	for i := range b.records {
		rec := &b.records[i]
		s.applied = rec.Offset + 1
		if rec.Offset < s.indexed && s.overlay[string(rec.Key)].Offset == rec.Offset {
			// No later record for this key is indexed, so readers now find the value in the machine.
			delete(s.overlay, string(rec.Key))
		}
		if err := s.machine.Apply(&s.Tx, rec); err != nil {
			return fmt.Errorf("apply record at offset %d: %w", rec.Offset, err)
		}
	}
	return nil
}
