package kafkaproto

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
)

const (
	sizeBytes = 4 // size of a frame's length prefix
	// minRequestBytes is the smallest frame that can hold a request header.
	minRequestBytes = 8
	// readBufferBytes is the size of a readBuffer. Most requests fit and need only one system call.
	readBufferBytes = 4 << 10
	// initialBufferBytes limits the buffer allocated before a request's data arrives, until the connection has sent a
	// large request.
	initialBufferBytes = 64 << 10
	// maxLowWaterBytes is the largest SO_RCVLOWAT value used while reading a large request.
	maxLowWaterBytes = 256 << 10
	// A request must arrive within requestReadTimeout plus one second per minRequestRate bytes.
	requestReadTimeout = 30 * time.Second
	minRequestRate     = 16 << 10
)

var (
	// errShrinkStack signals that the connection is idle and its reader should move to a new goroutine.
	errShrinkStack = errors.New("reader should move to a new goroutine")
	errFrameSize   = errors.New("frame size out of range")
	errHandshake   = errors.New("the TLS handshake failed")
)

// readBuffer buffers socket reads. A connection holds one only while it has unread data.
type readBuffer struct{ b [readBufferBytes]byte }

var readBufferPool = sync.Pool{New: func() any { return new(readBuffer) }}

// input is the read side of a connection. The reader owns it.
type input struct {
	c      *conn
	buffer *readBuffer // nil when there is no unread data
	r, w   int         // buffer.b[r:w] is unread
	target []byte      // destination of the current read; nil means buffer

	fn  func(fd uintptr) bool // readNonblocking, bound once to avoid allocations
	n   int                   // result of the current read
	err error

	handshakeDone bool // the TLS handshake has completed

	lowWater int // current SO_RCVLOWAT; 0 if never set

	memory         budget.Reservation
	largestRequest int       // size of the largest request received in full
	deadline       time.Time // deadline for receiving the current request; zero between requests
}

func (in *input) init(c *conn) {
	in.c = c
	in.fn = in.readNonblocking
	in.memory.Conn = c.srv.lastConnID.Add(1)
	// OnStall runs under the pool's lock, and close may release memory to the pool.
	in.memory.OnStall = func() { c.srv.wg.Go(in.closeStalled) }
}

// closeStalled closes a connection whose request holds memory that others are waiting for.
func (in *input) closeStalled() {
	c, caller := in.c, in.c.currentCaller()
	c.srv.peerLog.Warn("closing a connection whose stalled request holds memory that other requests need",
		zap.String("tenant", caller.Tenant), zap.String("principal", caller.Principal), zap.Stringer("remote", c.addr))
	c.abort(errStalled)
}

// readNonblocking is the RawConn.Read callback. It reads the socket once. If no data is ready, it releases an empty
// read buffer and returns false.
func (in *input) readNonblocking(fd uintptr) bool {
	for {
		target := in.target
		if target == nil {
			if in.buffer == nil {
				in.buffer = readBufferPool.Get().(*readBuffer)
			}
			target = in.buffer.b[in.w:]
		}
		in.n, in.err = readSocket(int(fd), target)
		if errors.Is(in.err, unix.EINTR) {
			continue
		}
		if errors.Is(in.err, unix.EAGAIN) {
			in.setLowWater(fd, len(in.target))
			in.releaseIfEmpty()
			return false
		}
		return true
	}
}

// setLowWater sets SO_RCVLOWAT before the reader blocks, so that a large request causes fewer wake-ups. The value
// never exceeds want, the bytes still expected. The kernel also wakes the reader on a full receive window or EOF.
func (in *input) setLowWater(fd uintptr, want int) {
	mark := 1
	if useLowWater && want >= maxLowWaterBytes/4 {
		mark = min(want, maxLowWaterBytes)
	}
	if mark == in.lowWater || mark == 1 && in.lowWater == 0 {
		return
	}
	if unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, mark) == nil {
		in.lowWater = mark
	}
}

// readSome reads at least one byte into target, or into the read buffer if target is nil. It enforces the
// connection's timeouts while it waits.
func (in *input) readSome(target []byte) (int, error) {
	in.target = target
	for {
		n, err := in.readOnce()
		switch {
		case n > 0:
			return n, nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			if err := in.c.checkTimeouts(); err != nil {
				return 0, err
			}
		case err != nil:
			return 0, err
		default:
			return 0, errEndOfInput
		}
	}
}

// readOnce performs one read, blocking until data arrives or the read deadline expires.
func (in *input) readOnce() (int, error) {
	if err := in.c.armReadDeadline(); err != nil {
		return 0, err
	}
	if in.c.raw != nil {
		in.n, in.err = 0, nil
		if err := in.c.raw.Read(in.fn); err != nil {
			return 0, err
		}
		if in.err != nil {
			return 0, in.err
		}
		if in.n <= 0 {
			return 0, errEndOfInput
		}
		if in.target == nil {
			in.w += in.n
		}
		return in.n, nil
	}
	return in.readStream()
}

// readStream implements readOnce for TLS. An idle connection blocks in Read on a tiny array, so that it holds no read
// buffer.
func (in *input) readStream() (int, error) {
	if !in.handshakeDone {
		if err := in.c.tlsHandshake(); err != nil {
			return 0, err
		}
		in.handshakeDone = true
	}
	if in.target != nil || in.buffer != nil {
		target := in.target
		if target == nil {
			target = in.buffer.b[in.w:]
		}
		n, err := in.c.nc.Read(target)
		if in.target == nil {
			in.w += n
		}
		return n, normalizeReadError(n, err)
	}
	var first [sizeBytes]byte
	n, err := in.c.nc.Read(first[:])
	if n > 0 {
		in.buffer = readBufferPool.Get().(*readBuffer)
		in.r, in.w = 0, copy(in.buffer.b[:], first[:n])
	}
	return n, normalizeReadError(n, err)
}

// tlsHandshake performs the TLS handshake within AuthTimeout. It sets its own deadline, because the reader's periodic
// deadlines would fail the handshake permanently.
func (c *conn) tlsHandshake() error {
	t, ok := c.nc.(*tls.Conn)
	if !ok {
		return nil
	}
	c.readDeadline = c.started.Add(c.srv.opts.AuthTimeout)
	if err := t.SetDeadline(c.readDeadline); err != nil {
		return err
	}
	if c.draining.Load() {
		return errEndOfInput
	}
	if err := t.HandshakeContext(c.srv.ctx); err != nil {
		if errors.Is(err, os.ErrDeadlineExceeded) && !c.draining.Load() {
			c.srv.metrics.countRejection(rejectAuthTimeout)
			return errAuthTimeout
		}
		if bad, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
			c.recordAuthFailure(auth.DistinguishedName(bad.UnverifiedCertificates[0].RawSubject), bad)
		}
		return errHandshake
	}
	if c.listener.VerifyCertificate != nil {
		if err := c.authenticateCertificate(t.ConnectionState().PeerCertificates); err != nil {
			return err
		}
	}
	return t.SetWriteDeadline(time.Time{})
}

// normalizeReadError maps io.EOF to errEndOfInput and ignores the error of a read that returned data.
func normalizeReadError(n int, err error) error {
	switch {
	case n > 0:
		return nil
	case errors.Is(err, io.EOF):
		return errEndOfInput
	default:
		return err
	}
}

// releaseIfEmpty returns the read buffer to the pool if it has no unread data.
func (in *input) releaseIfEmpty() {
	if in.buffer != nil && in.r == in.w {
		readBufferPool.Put(in.buffer)
		in.buffer, in.r, in.w = nil, 0, 0
	}
}

// discard drops unread data and releases the read buffer.
func (in *input) discard() {
	in.r = in.w
	in.releaseIfEmpty()
}

// hasBufferedRequest reports whether the read buffer contains a complete request.
func (in *input) hasBufferedRequest() bool {
	have := in.w - in.r
	return have > sizeBytes && have-sizeBytes >= int(binary.BigEndian.Uint32(in.buffer.b[in.r:]))
}

// readSize waits for the next request and consumes its length prefix.
func (c *conn) readSize() (int, error) {
	in := &c.in
	if err := in.fill(sizeBytes); err != nil {
		return 0, err
	}
	size := int(int32(binary.BigEndian.Uint32(in.buffer.b[in.r:])))
	if err := c.checkSize(size); err != nil {
		return 0, err
	}
	in.r += sizeBytes
	return size, nil
}

// fill reads until the read buffer has n unread bytes. n must not exceed readBufferBytes.
func (in *input) fill(n int) error {
	for in.w-in.r < n {
		if in.r > 0 && in.buffer != nil {
			in.w = copy(in.buffer.b[:], in.buffer.b[in.r:in.w])
			in.r = 0
		}
		if in.w == 0 {
			in.releaseIfEmpty()
		}
		if _, err := in.readSome(nil); err != nil {
			return err
		}
	}
	return nil
}

// readFrame reads a request of size bytes into a new buffer charged to c.in.memory. The caller must release the
// buffer. The size is untrusted, so the buffer grows only as data arrives.
func (c *conn) readFrame(size int) (*buf.Ref, error) {
	in := &c.in
	have := min(in.w-in.r, size)
	ref, err := c.frameBuffer(size, have)
	if err != nil {
		return nil, err
	}
	if have > 0 {
		copy(ref.Bytes(), in.buffer.b[in.r:in.r+have])
		in.r += have
	}
	in.releaseIfEmpty()
	if have < size {
		if ref, err = c.readBody(ref, have, size); err != nil {
			return nil, err
		}
	}
	in.largestRequest = max(in.largestRequest, size)
	c.lastRequest = time.Now()
	return ref, nil
}

// checkSize validates a request's length prefix against the limit for the connection's authentication state.
func (c *conn) checkSize(size int) error {
	limit, reason := c.srv.opts.MaxRequestBytes, rejectFrameSize
	if !c.authenticated {
		limit, reason = maxUnauthenticatedBytes, rejectUnauthenticatedFrameSize
	}
	if size >= minRequestBytes && size <= limit || c.sasl.expectsRawToken() && size >= 0 && size <= limit {
		return nil
	}
	c.srv.metrics.countRejection(reason)
	return errFrameSize
}

// frameBuffer acquires the initial buffer for a request of size bytes, of which have bytes have arrived.
func (c *conn) frameBuffer(size, have int) (*buf.Ref, error) {
	if have == size {
		// The request is no larger than a read buffer. Leaving it uncharged keeps small requests off the pool's lock.
		return c.srv.opts.Pool.Get(size), nil
	}
	limit := max(readBufferBytes, 2*have)
	if c.authenticated {
		limit = max(initialBufferBytes, 4*c.in.largestRequest)
	}
	return c.acquireBuffer(min(size, limit))
}

// acquireBuffer reserves n bytes of request memory, waiting if necessary, and returns a buffer of that size.
func (c *conn) acquireBuffer(n int) (*buf.Ref, error) {
	if err := c.srv.requestMemory.Acquire(c.srv.ctx, &c.in.memory, int64(n)); err != nil {
		return nil, err
	}
	return c.srv.opts.Pool.Get(n), nil
}

// readBody reads the rest of a request whose first n bytes are in ref, doubling the buffer as needed. It releases ref
// on error.
func (c *conn) readBody(ref *buf.Ref, n, size int) (_ *buf.Ref, err error) {
	c.in.deadline = time.Now().Add(requestReadTimeout + time.Duration(size/minRequestRate)*time.Second)
	c.in.memory.Transferring.Store(true)
	defer func() {
		c.in.deadline = time.Time{}
		c.in.memory.Transferring.Store(false)
	}()
	for n < size {
		if ref, err = c.growIfFull(ref, n, size); err != nil {
			return nil, err
		}
		got, err := c.in.readSome(ref.Bytes()[n:])
		if err != nil {
			ref.Release()
			return nil, err
		}
		n += got
		c.in.memory.Progress.Add(int64(got))
	}
	return ref, nil
}

// growIfFull returns ref if it is larger than used. Otherwise it releases ref and returns a copy with twice the size,
// up to maxBytes.
func (c *conn) growIfFull(ref *buf.Ref, used, maxBytes int) (*buf.Ref, error) {
	if used < len(ref.Bytes()) {
		return ref, nil
	}
	defer ref.Release()
	remaining := time.Until(c.in.deadline)
	larger, err := c.acquireBuffer(min(maxBytes, 2*used))
	if err != nil {
		return nil, err
	}
	c.in.deadline = time.Now().Add(remaining) // waiting for memory does not count against the client
	copy(larger.Bytes(), ref.Bytes())
	c.srv.requestMemory.Resize(&c.in.memory, c.in.memory.Bytes()-int64(used))
	return larger, nil
}
