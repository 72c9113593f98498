package transport

import (
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

const (
	// chunkBytes is the most plaintext that one system call sends.
	chunkBytes = 64 << 10
	// bufferBytes holds a chunk with its TLS record overhead.
	bufferBytes = chunkBytes + 1<<10
	// maxUnsentBytes limits the control messages and TLS key updates that wait for a peer that does not read.
	maxUnsentBytes = 4 * chunkBytes
)

var (
	errTruncated = errors.New("connection closed by peer")
	errNotRead   = errors.New("peer does not read control messages")
)

var buffers = sync.Pool{New: func() any { return new(make([]byte, 0, bufferBytes)) }}

func getBuffer() *[]byte {
	b, _ := buffers.Get().(*[]byte)
	*b = (*b)[:0]
	return b
}

// socket is the buffer between a tls.Conn and a TCP connection. Without it, crypto/tls makes at least one system call
// for each record.
type socket struct {
	net.Conn
	sys socketIO

	in      *[]byte // received bytes; nil if all are consumed
	inStart int

	mu       sync.Mutex // guards the fields below
	buffered bool       // the handshake is over, so writes go to out
	out      *[]byte    // nil if empty
}

// socketIO transfers a socket's bytes after the handshake.
type socketIO interface {
	// receive waits for data and returns it in a pooled buffer.
	receive() (*[]byte, error)
	// trySend sends as much of b as possible without blocking and returns the rest.
	trySend(b []byte) ([]byte, error)
}

func newSocket(nc net.Conn) *socket {
	c, ok := nc.(*net.TCPConn)
	if !ok {
		return &socket{Conn: nc, sys: portableSocket{nc}}
	}
	// The session detects a dead peer. These probes keep an idle stream in the tables of NATs and load balancers, and
	// detect its removal. The stream works without them.
	_ = c.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable: true, Idle: 15 * time.Second, Interval: 3 * time.Second, Count: 5,
	})
	return &socket{Conn: c, sys: newSysSocket(c)}
}

// Read never returns io.EOF, which crypto/tls would not distinguish from a close_notify alert.
func (s *socket) Read(p []byte) (n int, err error) {
	if s.in == nil {
		if s.in, err = s.sys.receive(); errors.Is(err, io.EOF) {
			return 0, errTruncated
		} else if err != nil {
			return 0, err
		}
	}
	n = copy(p, (*s.in)[s.inStart:])
	if s.inStart += n; s.inStart == len(*s.in) {
		buffers.Put(s.in)
		s.in, s.inStart = nil, 0
	}
	return n, nil
}

// Write sends p during the handshake, and afterwards only buffers it.
func (s *socket) Write(p []byte) (int, error) {
	s.mu.Lock()
	if !s.buffered {
		s.mu.Unlock()
		return s.Conn.Write(p)
	}
	defer s.mu.Unlock()
	if s.out == nil {
		s.out = getBuffer()
	}
	if len(*s.out) > maxUnsentBytes {
		return 0, errNotRead
	}
	*s.out = append(*s.out, p...)
	return len(p), nil
}

func (s *socket) startBuffering() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.buffered = true
}

// takeOutput removes and returns the buffered writes, or nil.
func (s *socket) takeOutput() (b *[]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, s.out = s.out, nil
	return b
}

// SetWriteDeadline ignores the deadline that crypto/tls sets with close_notify, which would discard buffered bytes.
func (s *socket) SetWriteDeadline(time.Time) error { return nil }

// reset closes the socket and discards the data that the kernel has not sent.
func (s *socket) reset() {
	if c, ok := s.Conn.(*net.TCPConn); ok {
		_ = c.SetLinger(0) // like Close, it fails only if the socket is already closed
	}
	_ = s.Close()
}

// CloseWrite shuts down the sending side.
func (s *socket) CloseWrite() error {
	if c, ok := s.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return errors.ErrUnsupported
}

// portableSocket makes no system calls of its own. A waiting reader holds a buffer.
type portableSocket struct{ conn net.Conn }

func (s portableSocket) receive() (*[]byte, error) {
	b := getBuffer()
	n, err := s.conn.Read((*b)[:cap(*b)])
	if n == 0 {
		buffers.Put(b)
		return nil, err
	}
	*b = (*b)[:n]
	return b, nil
}

// trySend sends nothing on a connection from package net, which has no non-blocking write.
func (s portableSocket) trySend(b []byte) ([]byte, error) {
	if c, ok := s.conn.(interface{ TryWrite(p []byte) (int, error) }); ok {
		n, err := c.TryWrite(b)
		return b[n:], err
	}
	return b, nil
}
