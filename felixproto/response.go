package felixproto

import (
	"errors"
	"time"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
)

// send writes or queues a response frame without blocking. It takes ownership of frame.
func (st *stream) send(frame []byte) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.sendLocked(frame)
}

// sendBuffer is like send. It returns the emptied buffer if the caller may use it again, and otherwise nil.
func (st *stream) sendBuffer(frames []byte) []byte {
	st.mu.Lock()
	defer st.mu.Unlock()
	// Only the writer goroutine keeps a frame without copying it.
	if st.sendLocked(frames); st.writing && len(frames) > 0 {
		return nil
	}
	return frames[:0]
}

func (st *stream) sendLocked(frame []byte) {
	if st.out == nil || st.broken || len(frame) == 0 {
		return
	}
	if st.corked && !st.writing {
		st.pending = append(st.pending, frame...)
		return
	}
	if !st.writing && st.mayWriteDirectlyLocked(len(frame)) {
		err := st.out.TryWriteAll(frame)
		if err == nil {
			st.directBytes += len(frame)
			return
		}
		if !errors.Is(err, transport.ErrWouldBlock) {
			st.markBrokenLocked()
			return
		}
	}
	if !st.writing {
		st.writing = st.c.s.tasks.start(st.writePending)
		if !st.writing {
			st.markBrokenLocked()
			return
		}
	}
	if st.pending == nil && len(frame) > ackScratchBytes { // frame cannot alias scratch, so avoid the copy
		st.pending = frame
		return
	}
	st.pending = append(st.pending, frame...)
}

// mayWriteDirectlyLocked reports whether n bytes may bypass the writer goroutine. The transport copies non-blocking
// writes, so large responses do not: they stay accounted for until sent.
func (st *stream) mayWriteDirectlyLocked(n int) bool {
	if st.c.q.IsTCP() {
		return n <= cacheBurstBytes
	}
	return n <= smallResponseBytes && st.directBytes+n <= maxDirectBytes
}

// maxCorkTime limits how long a publish that blocks delays the acks of earlier ones.
const maxCorkTime = time.Millisecond

// cork holds responses back until uncork, so that pipelined publishes share one system call. It also makes
// subscriptions combine their writes.
func (st *stream) cork() {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.corked {
		return
	}
	st.corked = true
	st.c.s.delivery.BeginBurst()
	if st.corkTimer == nil {
		st.corkTimer = time.AfterFunc(maxCorkTime, st.uncork)
	} else {
		st.corkTimer.Reset(maxCorkTime)
	}
}

func (st *stream) uncork() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.uncorkLocked()
}

func (st *stream) uncorkLocked() {
	if !st.corked {
		return
	}
	st.corked = false
	st.corkTimer.Stop()
	st.c.s.delivery.EndBurst()
	if !st.writing {
		held := st.pending
		st.pending = nil
		st.sendLocked(held)
	}
}

// writePending is the writer goroutine. It writes queued responses and exits when none remain.
func (st *stream) writePending() {
	st.mu.Lock()
	defer st.mu.Unlock()
	for len(st.pending) > 0 && !st.broken {
		b, large := st.pending, st.reservation
		st.pending = nil
		st.writingBytes = len(b)
		st.mu.Unlock()
		err := st.writeChunks(b, large)
		st.mu.Lock()
		st.writingBytes = 0
		if err != nil {
			st.markBrokenLocked()
		}
		st.changed.Broadcast()
	}
	st.writing, st.directBytes = false, 0
	st.changed.Broadcast()
}

// writeChunks writes b in chunks and records progress in the reservation, if any, for stall detection.
func (st *stream) writeChunks(b []byte, large *budget.Reservation) error {
	for len(b) > 0 {
		n, err := st.out.Write(b[:min(len(b), maxWriteBytes)])
		if err != nil {
			return err
		}
		if b = b[n:]; large != nil {
			large.Progress.Add(int64(n))
		}
	}
	return nil
}

// respondLarge handles a request whose response may be large. serve reserves the memory that it needs and builds the
// response. respondLarge blocks until the response is written, so the stream reads no other request meanwhile.
func (st *stream) respondLarge(serve func(memory *budget.Reservation) (wire.Message, error)) {
	memory := st.newReservation(func() { st.out.CancelWrite(streamNoError) })
	// Waiting with two reservations could deadlock, so the decoded request is charged to the response's.
	if frame := st.frames.reservation; frame != nil {
		st.c.s.frameMemory.Resize(memory, frame.Bytes())
	}
	st.frames.shrink()
	defer st.c.s.frameMemory.Release(memory)
	m, err := serve(memory)
	memory.Transferring.Store(true)
	st.mu.Lock()
	st.reservation = memory
	st.mu.Unlock()
	st.respond(m, err)
	st.mu.Lock()
	left := len(st.pending) + st.writingBytes
	st.mu.Unlock()
	st.c.s.frameMemory.Resize(memory, int64(left))
	st.mu.Lock()
	defer st.mu.Unlock()
	for !st.broken && st.writing {
		st.changed.Wait()
	}
	st.reservation = nil
}

// reserveResponseMemory grows a response's reservation by n bytes, waiting if necessary.
func (st *stream) reserveResponseMemory(memory *budget.Reservation, n int64) error {
	if err := st.c.s.frameMemory.Acquire(st.readCtx, memory, n); err != nil {
		return errStopping
	}
	return nil
}

// replyError sends a generic error response.
func (st *stream) replyError(err error) {
	st.reply(&wire.Error{Failure: st.failure(err)})
}

// reply sends a response.
func (st *stream) reply(m wire.Message) {
	st.send(wire.AppendReply(nil, m))
}

// respond sends m, or an error response if err is not nil. The stream stays open.
func (st *stream) respond(m wire.Message, err error) {
	if err != nil {
		m = st.errorResponse(markReadRetryable(err))
	}
	if m != nil {
		st.reply(m)
	}
}

// errorResponse returns the response for a failed request: an offset error, a redirect to the leader or a generic
// error.
func (st *stream) errorResponse(err error) wire.Message {
	var cursor *cursorError
	owner, redirect := st.c.s.redirectOf(err)
	switch {
	case errors.As(err, &cursor):
		return &wire.SubscribeCursorError{
			Reason: cursor.reason, Requested: cursor.requested, Available: uint64(cursor.available),
			StreamID: cursor.stream,
		}
	case redirect && st.features.Has(wire.FeatureRedirect):
		return &wire.NotLeader{Owner: owner}
	}
	return &wire.Error{Failure: st.failure(err)}
}
