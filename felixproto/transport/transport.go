package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/internal/budget"
)

// Both transports use quic-go's error types.
type (
	// StreamErrorCode is the reason for canceling a stream. TCP does not transmit it.
	StreamErrorCode = quic.StreamErrorCode
	// CloseCode is the reason for closing a connection.
	CloseCode = quic.ApplicationErrorCode
	// StreamError reports that either side canceled a stream.
	StreamError = quic.StreamError
	// CloseError reports that either side called CloseWithError.
	CloseError = quic.ApplicationError
	// StreamLimitError reports that the peer allows no more streams.
	StreamLimitError = quic.StreamLimitReachedError
	// IdleTimeoutError reports that the peer was silent for too long.
	IdleTimeoutError = quic.IdleTimeoutError
)

var (
	// ErrWouldBlock is returned by TryWriteAll if flow control does not allow the write.
	ErrWouldBlock = quic.ErrWouldBlock
	// ErrNotConnected is returned by a TCP server's OpenUniStream if the client could not connect the stream in time.
	ErrNotConnected = errors.New("the client could not connect the event stream")
	// ErrStreamClosed is the cause of a SendStream's context after Close.
	ErrStreamClosed = quic.ErrStreamClosed
)

// Conn is a connection that carries independent streams. It is safe for concurrent use.
type Conn interface {
	// OpenStreamSync opens a bidirectional stream. Only clients may call it.
	OpenStreamSync(context.Context) (Stream, error)
	// OpenUniStream opens a unidirectional stream. Over TCP it waits for a handshake.
	OpenUniStream() (SendStream, error)
	AcceptStream(context.Context) (Stream, error)
	AcceptUniStream(context.Context) (ReceiveStream, error)
	// CloseWithError closes the connection and discards the data in flight.
	CloseWithError(code CloseCode, reason string) error
	// Context ends when the connection closes. Its cause is the reason.
	Context() context.Context
	// IsTCP reports whether the transport is TCP. There each write is a system call, and TryWriteAll buffers only one
	// write. Over QUIC, TryWriteAll is a copy, and may buffer a whole flow-control window.
	IsTCP() bool
	RemoteAddr() net.Addr
	TLS() tls.ConnectionState
	// Probe prompts a live peer to send something, which increases Received. It returns false if that is impossible.
	Probe() bool
	Received() uint64
	// RTT returns the smoothed round-trip time. Over TCP, only the handshake and Probe measure it.
	RTT() time.Duration
	// MarkAuthenticated charges the connection's sockets to their owner; see connlimit.Slot.
	MarkAuthenticated(budget.Owner) error
}

// ReceiveStream is the read side of a stream. Reads must not overlap.
type ReceiveStream interface {
	io.Reader
	// CancelRead discards unread data and makes the peer's writes fail.
	CancelRead(StreamErrorCode)
	SetReadDeadline(time.Time) error
}

// SendStream is the write side of a stream. Writes must not overlap. The stream remains usable after a write times out.
type SendStream interface {
	// Close ends the write side after the data that was written.
	io.WriteCloser
	// TryWriteAll writes all bytes without blocking, or none and returns ErrWouldBlock.
	TryWriteAll([]byte) error
	// CancelWrite resets the stream and discards unsent data. Over TCP it also ends the read side.
	CancelWrite(StreamErrorCode)
	// Context ends when the write side is closed or canceled by either peer.
	Context() context.Context
	SetWriteDeadline(time.Time) error
}

// Stream is a bidirectional stream.
type Stream interface {
	ReceiveStream
	SendStream
}

// QUIC returns q as a Conn.
func QUIC(q *quic.Conn) Conn { return quicConn{q} }

type quicConn struct{ *quic.Conn }

func (c quicConn) OpenStreamSync(ctx context.Context) (Stream, error) {
	return c.Conn.OpenStreamSync(ctx)
}
func (c quicConn) OpenUniStream() (SendStream, error) { return c.Conn.OpenUniStream() }
func (c quicConn) AcceptStream(ctx context.Context) (Stream, error) {
	return c.Conn.AcceptStream(ctx)
}

func (c quicConn) AcceptUniStream(ctx context.Context) (ReceiveStream, error) {
	return c.Conn.AcceptUniStream(ctx)
}
func (c quicConn) TLS() tls.ConnectionState             { return c.ConnectionState().TLS }
func (c quicConn) Received() uint64                     { return c.ConnectionStats().PacketsReceived }
func (c quicConn) RTT() time.Duration                   { return c.ConnectionStats().SmoothedRTT }
func (c quicConn) IsTCP() bool                          { return false }
func (c quicConn) MarkAuthenticated(budget.Owner) error { return nil }

// probeBytes is the payload size of a probe.
const probeBytes = 24

// Probe sends a datagram (RFC 9221), which a live server acknowledges and a restarted server responds to with a
// stateless reset. Keep-alive packets are too small to trigger one (RFC 9000, section 10.3.3).
func (c quicConn) Probe() bool { return c.SendDatagram(make([]byte, probeBytes)) == nil }
