package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/connlimit"
)

// tcpStream is one TLS connection of a session.
type tcpStream struct {
	session *session
	number  uint64
	kind    messageType // the client's first message
	sock    *socket
	tls     *tls.Conn
	slot    *connlimit.Slot // nil on a client

	ctx    context.Context //nolint:containedctx // lifetime of the write side
	cancel context.CancelCauseFunc

	readMu    sync.Mutex  // held while reading the socket
	readEnded atomic.Bool // readErr is set and will not change

	mu            sync.Mutex // guards the fields below
	writable      sync.Cond  // signalled when flushing, writeErr or writeDeadline changes
	readErr       error
	writeErr      error // ErrStreamClosed after Close, unless delivery has failed since
	writeDeadline time.Time
	flushing      bool // a goroutine is sending buffered bytes
	lingering     bool // both sides have ended, and a goroutine waits for the peer to close the socket
	released      bool // the socket is closed
}

// newStream returns a stream on which the first message and its response have been exchanged, or are about to be.
func newStream(s *session, kind messageType, sock *socket, conn *tls.Conn, slot *connlimit.Slot) *tcpStream {
	st := &tcpStream{session: s, kind: kind, sock: sock, tls: conn, slot: slot}
	st.writable.L = &st.mu
	st.ctx, st.cancel = context.WithCancelCause(s.ctx)
	if isClient := slot == nil; kind == msgEventStream && isClient || kind == msgSendStream && !isClient {
		st.endWriteLocked(errors.ErrUnsupported)
	} else if kind == msgEventStream || kind == msgSendStream {
		st.endReadLocked(errors.ErrUnsupported)
	}
	return st
}

func (st *tcpStream) Context() context.Context { return st.ctx }

func (st *tcpStream) Read(p []byte) (n int, err error) {
	st.readMu.Lock()
	defer st.readMu.Unlock()
	if !st.readEnded.Load() {
		if n, err = st.tls.Read(p); err == nil {
			// A response shows that the server is alive while a busy link delays its pongs. An event does not, because it
			// may have waited in the socket for a slow subscriber.
			if isClient := st.slot == nil; isClient && st.kind == msgRequestStream {
				st.session.received.Add(1)
			}
			return n, nil
		}
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	switch {
	case st.readErr != nil:
	case errors.Is(err, os.ErrDeadlineExceeded):
		return n, os.ErrDeadlineExceeded
	case errors.Is(err, io.EOF):
		st.endReadLocked(io.EOF)
		st.maybeFinishLocked()
	default:
		st.resetLocked(st.brokenError(err))
	}
	return n, st.readErr
}

// brokenError reports a socket failure as a reset by the peer, or as the end of the session if it has closed.
func (st *tcpStream) brokenError(cause error) error {
	if closed := context.Cause(st.session.ctx); closed != nil {
		return closed
	}
	return fmt.Errorf("%w: %s", &StreamError{Remote: true}, cause.Error())
}

func (st *tcpStream) SetReadDeadline(t time.Time) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.readErr != nil {
		return nil
	}
	return st.sock.SetReadDeadline(t)
}

func (st *tcpStream) CancelRead(code StreamErrorCode) {
	st.mu.Lock()
	wasReading := st.readErr == nil
	st.endReadLocked(&StreamError{ErrorCode: code})
	st.maybeFinishLocked()
	st.mu.Unlock()
	if wasReading {
		st.session.send(message{kind: msgStop, value: st.number})
	}
}

func (st *tcpStream) Write(p []byte) (n int, err error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for n < len(p) {
		if err := st.waitWritableLocked(); err != nil {
			return n, err
		}
		chunk := p[n:min(len(p), n+chunkBytes)]
		if err := st.sendLocked(chunk); err != nil {
			return n, err
		}
		n += len(chunk)
	}
	return n, nil
}

func (st *tcpStream) TryWriteAll(p []byte) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.writeErr == nil && (st.flushing || len(p) > chunkBytes) {
		return ErrWouldBlock
	}
	return st.sendLocked(p)
}

// enqueue writes p without blocking, even if earlier bytes are unsent.
func (st *tcpStream) enqueue(p []byte) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.sendLocked(p)
}

// awaitFlush waits up to timeout until the socket has accepted all writes. It replaces the write deadline.
func (st *tcpStream) awaitFlush(timeout time.Duration) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.writeDeadline = time.Now().Add(timeout)
	_ = st.waitWritableLocked() // the caller closes the socket in any case
}

// waitWritableLocked waits until the socket has accepted all earlier writes.
func (st *tcpStream) waitWritableLocked() error {
	for st.writeErr == nil {
		switch hasDeadline := !st.writeDeadline.IsZero(); {
		case hasDeadline && time.Until(st.writeDeadline) <= 0:
			return os.ErrDeadlineExceeded
		case !st.flushing:
			return nil
		case hasDeadline:
			t := time.AfterFunc(time.Until(st.writeDeadline), st.wakeWriter)
			st.writable.Wait()
			t.Stop()
		default:
			st.writable.Wait()
		}
	}
	return st.writeErr
}

func (st *tcpStream) wakeWriter() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.writable.Broadcast()
}

func (st *tcpStream) SetWriteDeadline(t time.Time) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.writeDeadline = t
	st.writable.Broadcast()
	return nil
}

// sendLocked encrypts p and starts sending it.
func (st *tcpStream) sendLocked(p []byte) error {
	if st.writeErr != nil {
		return st.writeErr
	}
	if _, err := st.tls.Write(p); err != nil {
		st.resetLocked(st.brokenError(err))
	}
	st.flushLocked()
	return st.writeErr
}

// flushLocked sends the buffered bytes without blocking, and leaves what does not fit to a goroutine.
func (st *tcpStream) flushLocked() {
	if st.flushing || st.released {
		return
	}
	b := st.sock.takeOutput()
	if b == nil {
		return
	}
	rest, err := st.sock.sys.trySend(*b)
	if err == nil && len(rest) > 0 {
		st.flushing = true
		st.session.wg.Go(func() { st.flush(b, rest) })
		return
	}
	buffers.Put(b)
	if err != nil {
		st.failWriteLocked(st.brokenError(err))
	}
}

// flush sends rest, which is the end of b, and then the bytes that were buffered meanwhile.
func (st *tcpStream) flush(b *[]byte, rest []byte) {
	_, err := st.sock.Conn.Write(rest)
	buffers.Put(b)
	st.mu.Lock()
	defer st.mu.Unlock()
	st.flushing = false
	st.writable.Broadcast()
	if err != nil {
		st.failWriteLocked(st.brokenError(err))
		return
	}
	st.flushLocked()
	st.maybeFinishLocked()
}

func (st *tcpStream) Close() error {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.writeErr == nil {
		st.endWriteLocked(ErrStreamClosed)
		if err := st.tls.CloseWrite(); err != nil {
			st.resetLocked(st.brokenError(err))
		}
		st.flushLocked()
		st.maybeFinishLocked()
	}
	if st.closedCleanlyLocked() {
		return nil
	}
	return st.writeErr
}

func (st *tcpStream) CancelWrite(code StreamErrorCode) {
	st.reset(&StreamError{ErrorCode: code}, true)
}

// reset ends both sides with err. If notify is set, a peer that is not reading or writing learns of it too.
func (st *tcpStream) reset(err error, notify bool) {
	st.mu.Lock()
	notify = notify && st.readErr == nil
	st.resetLocked(err)
	st.mu.Unlock()
	if notify {
		st.session.send(message{kind: msgStop, value: st.number})
	}
}

// handleStop ends the write side because the peer no longer reads it.
func (st *tcpStream) handleStop() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.failWriteLocked(&StreamError{Remote: true})
}

// abandon ends the stream because its session has closed. The kernel still delivers a cleanly closed stream.
func (st *tcpStream) abandon(cause error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.kind == msgSession || st.closedCleanlyLocked() {
		_ = st.sock.Close() // the later reset has no effect
	}
	st.resetLocked(cause)
}

func (st *tcpStream) closedCleanlyLocked() bool { return errors.Is(st.writeErr, ErrStreamClosed) }

func (st *tcpStream) endReadLocked(err error) {
	if st.readErr == nil {
		st.readErr = err
		st.readEnded.Store(true)
		if st.kind == msgRequestStream { // other streams close the socket instead, or have no reader
			_ = st.sock.SetReadDeadline(time.Unix(1, 0)) // interrupts a read
		}
	}
}

func (st *tcpStream) endWriteLocked(err error) {
	if st.writeErr == nil || st.closedCleanlyLocked() {
		st.writeErr = err
		st.cancel(err)
		st.writable.Broadcast()
	}
}

// failWriteLocked ends only the write side, because a response may be waiting to be read.
func (st *tcpStream) failWriteLocked(err error) {
	st.endWriteLocked(err)
	st.maybeFinishLocked()
}

func (st *tcpStream) resetLocked(err error) {
	st.endReadLocked(err)
	st.failWriteLocked(err)
}

// maybeFinishLocked disposes of the socket if both sides have ended.
func (st *tcpStream) maybeFinishLocked() {
	switch {
	case st.readErr == nil || st.writeErr == nil || st.released:
	case !st.closedCleanlyLocked():
		st.sock.reset()
		st.releaseLocked()
	case !st.flushing && !st.lingering:
		st.lingering = true
		st.session.wg.Go(st.linger)
	}
}

// linger discards input until the peer closes the socket. Closing a socket with unread input would reset the
// connection and destroy the data in flight (RFC 9112, section 9.6). The stream counts toward its limits meanwhile.
func (st *tcpStream) linger() {
	st.readMu.Lock() // waits for an interrupted read
	_, _ = st.sock.CloseWrite(), st.sock.SetReadDeadline(time.Time{})
	st.readMu.Unlock()
	for {
		b, err := st.sock.sys.receive()
		if err != nil {
			break
		}
		buffers.Put(b)
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	st.releaseLocked()
}

func (st *tcpStream) releaseLocked() {
	if !st.released {
		st.released = true
		_ = st.sock.Close()
		st.session.remove(st)
		st.slot.Release()
	}
}
