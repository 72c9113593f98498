package felixproto

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/wire"
)

// receiver is the reading side of a stream of either kind.
type receiver interface {
	io.Reader
	CancelRead(quic.StreamErrorCode)
	SetReadDeadline(time.Time) error
}

// stream is one stream that a client opened. Its goroutine reads requests and answers most of them on the spot; publishes are answered by
// whoever completes them, in order where the client asked for that.
type stream struct {
	c         *conn
	in        receiver
	out       *quic.Stream // nil: the client's unidirectional stream, which is never answered
	startTime time.Time

	frames frameReader
	// reading ends when no more requests are to be read: a frame that waits for memory waits no longer.
	readCtx    context.Context //nolint:containedctx // the life of one goroutine, ended from outside
	cancelRead context.CancelFunc
	// What the first frame settles. Written by the reading goroutine before anything is answered.
	sess        *session
	flags       wire.Flags    // that the client understands
	features    wire.Features // that it offered
	window      int           // of publishes that it may have unanswered, in order; 0: no order
	ackOnCommit bool          // it asked for answers after the write

	lastLookup cachedLookup // of the last publish, of the reading goroutine

	mu            sync.Mutex
	changed       *sync.Cond            // under mu: something below changed
	inFlight      int                   // guarded by mu: publishes that are not done
	inFlightBytes int                   // guarded by mu: of those
	unacked       int                   // guarded by mu: answers to publishes that are not written
	ackRing       []*pendingPublish     // guarded by mu: those answers in order, from head on; nil without order
	head          uint64                // guarded by mu: the number of ring's first
	tail          uint64                // guarded by mu: the number that the next one gets
	pending       []byte                // guarded by mu: answers that the client's flow control holds up
	writingBytes  int                   // guarded by mu: bytes of them that are being written
	writing       bool                  // guarded by mu: a goroutine writes pending
	directBytes   int                   // guarded by mu: bytes given to the library without waiting, since a write that waited
	reservation   *largeFrame           // guarded by mu: the memory of an answer in pending; nil: it is small
	broken        bool                  // guarded by mu: nothing can be written any more
	stopping      bool                  // guarded by mu: no more requests are read
	scratch       [ackScratchBytes]byte // guarded by mu
}

// scratchAck holds most answers to publishes.
const ackScratchBytes = 128

const (
	// maxWaiting is how many publishes of a stream may be under way before it is read no further (streams, 5.6).
	maxInFlight = 1024
	// maxOwed is how many answers to publishes may be unwritten; one more publish is refused.
	maxUnacked = 1024
	// maxWaitingBytes is what the publishes of a stream that are under way may hold before it is read no further.
	maxInFlightBytes = 16 << 20
	// smallAnswer is the most that is given to the library without waiting for the client.
	smallResponseBytes = 4 << 10
	// directAnswers is the most that the library is given so before it must have sent all of it: it takes as much as the client's windows
	// claim, whether or not the client confirms any.
	maxDirectBytes = 64 << 10
	// maxPending is how many bytes of answers may wait for the client before its requests are read no further.
	maxPendingBytes = 64 << 10
)

func newStream(c *conn, in receiver, out *quic.Stream) *stream {
	st := &stream{c: c, in: in, out: out}
	st.changed = sync.NewCond(&st.mu)
	st.readCtx, st.cancelRead = context.WithCancel(c.q.Context())
	st.frames = frameReader{
		src: in, pool: c.s.opts.Pool, setDeadline: st.setFrameDeadline,
		newReservation: func() *largeFrame {
			return c.s.frameMemory.begin(st.tenantName(), c.id, func() { _ = in.SetReadDeadline(time.Unix(1, 0)) })
		},
	}
	return st
}

// errStop ends a stream without an answer.
var errStop = errors.New("felixproto: stream ends")

// run reads the stream to its end.
func (st *stream) run() {
	st.startTime = st.c.s.opts.Now()
	ctx := st.c.q.Context()
	stop := context.AfterFunc(ctx, st.markBroken)
	defer stop()
	defer st.cancelRead()
	err := st.readLoop(ctx)
	st.frames.close()
	if st.sess != nil {
		st.c.closeSession(st.sess.account)
	}
	st.finish(err)
}

// read takes requests until there are no more. It gives back the place that conn.run has taken for an unknown stream.
func (st *stream) readLoop(ctx context.Context) error {
	err := st.authenticate(ctx)
	<-st.c.preAuthSlots
	for err == nil {
		err = st.handleNextFrame(ctx)
	}
	return err
}

// request reads and serves one frame.
func (st *stream) handleNextFrame(ctx context.Context) error {
	st.frames.shrink() // what it holds is others' while this waits
	if !st.waitForCapacity() {
		return errStop
	}
	h, payload, err := st.frames.next(st.readCtx, st.c.s.opts.MaxFrame)
	if err != nil {
		return err
	}
	switch layout, _ := h.Flags.Layout(); layout {
	case wire.LayoutJSON:
		return st.handleMessage(ctx, payload)
	case wire.LayoutPublish:
		return st.handleBinaryPublish(h.Flags, payload)
	default:
		return invalidRequest("a frame that clients do not send")
	}
}

// largeFrameTime is how long a frame that takes memory from others may be on its way.
const largeFrameTimeout = 20 * time.Second

// limitReading bounds the time of a large frame; zero: no bound.
func (st *stream) setFrameDeadline(until time.Time) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.stopping || st.sess == nil { // the time until it has authenticated is bounded by that
		return
	}
	// An error says that the stream is gone, which reading it will say too.
	_ = st.in.SetReadDeadline(until)
}

// mayRead waits until the stream has room for another request. False: it is to be read no further.
func (st *stream) waitForCapacity() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	for !st.broken && !st.stopping && st.fullLocked() {
		st.changed.Wait()
	}
	return !st.broken && !st.stopping
}

func (st *stream) fullLocked() bool {
	limit := maxInFlight
	if st.window > 0 {
		limit = st.window
	}
	// An answer in order that waits for those before it counts until it is written.
	waiting := st.inFlight
	if st.window > 0 {
		waiting = max(waiting, st.unacked)
	}
	return waiting >= limit || st.inFlightBytes >= maxInFlightBytes || len(st.pending)+st.writingBytes >= maxPendingBytes
}

// stop has no more requests read: the server is being closed.
func (st *stream) stop() {
	st.mu.Lock()
	st.stopping = true
	st.changed.Broadcast()
	st.mu.Unlock()
	st.cancelRead()
	// A read that waits ends at once, with an error that end takes for the end of the stream.
	_ = st.in.SetReadDeadline(time.Unix(1, 0))
}

func (st *stream) isStopping() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.stopping
}

// lost notes that the connection is over.
func (st *stream) markBroken() {
	st.mu.Lock()
	st.broken = true
	st.pending = nil
	st.changed.Broadcast()
	st.mu.Unlock()
}

// abort resets both directions. Answers that are owed are lost, and the client sees that they are.
func (st *stream) abort() {
	st.in.CancelRead(streamProtocol)
	if st.out != nil {
		st.out.CancelWrite(streamProtocol)
	}
	st.markBroken()
}

// end answers what led to the end, where there is an answer, waits for what is owed, and ends the sending side. Reading is cancelled
// unless the client has ended it: a stream that nobody reads would hold its credit for ever.
func (st *stream) finish(err error) {
	var bad *wire.DecodeError
	switch {
	case errors.As(err, &bad) && bad.Verdict == wire.AbortStream:
		st.c.s.metrics.countMalformed(bad.Fault.String())
		if bad.Fault != wire.FaultShortHeader && bad.Fault != wire.FaultTruncated {
			st.abort()
			return
		}
	case errors.As(err, &bad):
		st.c.s.metrics.countMalformed(bad.Fault.String())
		st.drain() // what is owed comes first
		st.replyError(err)
	case isRequestError(err):
		st.drain()
		st.replyError(err)
	}
	if !errors.Is(err, io.EOF) {
		st.in.CancelRead(streamNoError)
	}
	if st.out == nil {
		st.drain()
		return
	}
	if st.drain() {
		// An error says that the stream is gone, and so is who would like to know.
		_ = st.out.Close()
	}
}

// drain waits until nothing is under way and every answer is written. False: answers cannot be written any more.
func (st *stream) drain() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	for !st.broken && (st.inFlight > 0 || st.unacked > 0 || st.writing) {
		st.changed.Wait()
	}
	return !st.broken
}

// send writes one answer, behind those before it. It never waits for the client. The frame is given away.
func (st *stream) send(frame []byte) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.sendLocked(frame)
}

func (st *stream) sendLocked(frame []byte) {
	if st.out == nil || st.broken || len(frame) == 0 {
		return
	}
	// The library copies what it takes: only small answers go that way, larger ones are counted until they are sent.
	if !st.writing && len(frame) <= smallResponseBytes && st.directBytes+len(frame) <= maxDirectBytes {
		err := st.out.TryWriteAll(frame)
		if err == nil {
			st.directBytes += len(frame)
			return
		}
		if !errors.Is(err, quic.ErrWouldBlock) {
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
	if st.pending == nil && len(frame) > ackScratchBytes { // not in scratch: it need not be copied, and may be large
		st.pending = frame
		return
	}
	st.pending = append(st.pending, frame...)
}

// brokenLocked notes that the client takes no answers.
func (st *stream) markBrokenLocked() {
	st.broken = true
	st.pending = nil
	st.changed.Broadcast()
}

// writePending writes what was not given to the library at once.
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

// put writes b in pieces, so that it can be seen that the client takes them.
func (st *stream) writeChunks(b []byte, large *largeFrame) error {
	for len(b) > 0 {
		n, err := st.out.Write(b[:min(len(b), st.c.s.opts.WriteBytes)])
		if err != nil {
			return err
		}
		if b = b[n:]; large != nil {
			large.arrived.Add(int64(n))
		}
	}
	return nil
}

// answerLarge serves a request whose answer may be large. Its memory is that of large frames, of which serve takes what it needs, and the
// stream is read no further until the client has taken the answer.
func (st *stream) respondLarge(serve func(memory *largeFrame) (wire.Message, error)) {
	st.frames.shrink() // whoever holds memory for the request and waits for more would wait for himself
	// Called with a lock held that is taken under that of the stream.
	giveUp := func() { st.out.CancelWrite(streamNoError) }
	memory := st.c.s.frameMemory.begin(st.tenantName(), st.c.id, giveUp)
	defer memory.end()
	memory.whole.Store(true)
	m, err := serve(memory)
	memory.whole.Store(false)
	st.mu.Lock()
	st.reservation = memory
	st.mu.Unlock()
	st.respond(m, err)
	st.mu.Lock()
	left := len(st.pending) + st.writingBytes
	st.mu.Unlock()
	memory.hold(int64(left))
	st.mu.Lock()
	defer st.mu.Unlock()
	for !st.broken && st.writing {
		st.changed.Wait()
	}
	st.reservation = nil
}

// takeMemory takes n bytes more for an answer, and may wait for them.
func (st *stream) reserveResponseMemory(memory *largeFrame, n int64) error {
	if _, err := memory.grow(st.readCtx, n); err != nil {
		return errStopping
	}
	return nil
}

// errStopping refuses what still waits for memory when the server is closed.
var errStopping = &requestError{code: wire.CodeDraining, message: "the server is shutting down"}

// overdue reports whether the answer that others wait for should have been written long ago (native decision N25).
func (st *stream) hasOverdueAck(now time.Time) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.head == st.tail {
		return false
	}
	oldest := st.ackRing[st.head&uint64(len(st.ackRing)-1)]
	return now.Sub(oldest.admittedAt) > st.c.s.opts.AnswerTimeout+2*st.c.s.opts.RoomWait
}

func (st *stream) tenantName() string {
	if st.sess == nil {
		return ""
	}
	return st.sess.identity.Tenant
}

// refuse answers a request that failed, by the error message of the protocol.
func (st *stream) replyError(err error) {
	st.reply(&wire.Error{Failure: st.failure(err)})
}

// reply writes a message.
func (st *stream) reply(m wire.Message) {
	st.send(wire.AppendMessage(nil, m))
}
