package brokers

import (
	"errors"
	"net"
	"os"
	"slices"
	"time"
)

// Another node's console must read writeChunkBytes of a response within writeTimeout.
const (
	writeChunkBytes = 64 << 10
	writeTimeout    = 10 * time.Second
)

var errStalled = errors.New("the transfer to another node's console has stalled")

// peerListener adapts the connections of other nodes to the Kafka server.
type peerListener struct{ net.Listener }

// Accept implements net.Listener.
func (l peerListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return peerConn{conn}, nil
}

// peerConn has its own limit on slow writes. The Kafka server sets short write deadlines, and continues after each
// one. That is impossible here, because a write that times out breaks a TLS connection for good.
type peerConn struct{ net.Conn }

// SetWriteDeadline implements net.Conn. It has no effect.
func (peerConn) SetWriteDeadline(time.Time) error { return nil }

// Write implements net.Conn.
func (c peerConn) Write(p []byte) (written int, _ error) {
	for chunk := range slices.Chunk(p, writeChunkBytes) {
		if err := c.Conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
			return written, err
		}
		n, err := c.Conn.Write(chunk)
		written += n
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return written, errStalled // the server would try again after a timeout
		} else if err != nil {
			return written, err
		}
	}
	return written, nil
}
