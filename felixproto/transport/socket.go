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
	*net.TCPConn
	sys sysSocket

	in      *[]byte // received bytes; nil if all are consumed
	inStart int

	mu       sync.Mutex // guards the fields below
	buffered bool       // the handshake is over, so writes go to out
	out      *[]byte    // nil if empty
}

func newSocket(c *net.TCPConn) *socket {
	s := &socket{TCPConn: c}
	s.sys.init(c)
	// The session detects a dead peer. These probes keep an idle stream in the tables of NATs and load balancers, and
	// detect its removal. The stream works without them.
	_ = c.SetKeepAliveConfig(net.KeepAliveConfig{
		Enable: true, Idle: 15 * time.Second, Interval: 3 * time.Second, Count: 5,
	})
	return s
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
		return s.TCPConn.Write(p)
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
	_, _ = s.SetLinger(0), s.Close() // they fail only if the socket is already closed
}
