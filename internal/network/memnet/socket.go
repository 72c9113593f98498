package memnet

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// The sizes of the receive buffers. A full buffer blocks a TCP sender, and loses a datagram.
const (
	streamBufferBytes = 256 << 10
	packetBufferBytes = 4 << 20
)

// queue is the receive buffer of one socket. Its fields are guarded by mu.
type queue struct {
	mu      sync.Mutex
	changed sync.Cond
	latency time.Duration

	chunks                      []chunk
	size                        int
	readClosed, writeClosed     bool
	readDeadline, writeDeadline time.Time
}

type chunk struct {
	data    []byte
	arrival time.Time
	from    net.Addr // only for datagrams
}

func newQueue(latency time.Duration) *queue {
	q := &queue{latency: latency}
	q.changed.L = &q.mu
	return q
}

// update calls change with the lock held, and wakes the blocked calls.
func (q *queue) update(change func()) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	change()
	q.changed.Broadcast()
	return nil
}

func expired(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

// waitLocked waits for a change or for the deadline.
func (q *queue) waitLocked(deadline time.Time) {
	if !deadline.IsZero() {
		defer time.AfterFunc(time.Until(deadline), func() { _ = q.update(func() {}) }).Stop()
	}
	q.changed.Wait()
}

func (q *queue) pushLocked(p []byte, from net.Addr) {
	q.chunks, q.size = append(q.chunks, chunk{slices.Clone(p), time.Now().Add(q.latency), from}), q.size+len(p)
	q.changed.Broadcast()
}

// read returns one datagram, or bytes of one write to a stream.
func (q *queue) read(p []byte) (int, net.Addr, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for {
		wake := q.readDeadline
		switch {
		case q.readClosed:
			return 0, nil, net.ErrClosed
		case expired(q.readDeadline):
			return 0, nil, os.ErrDeadlineExceeded
		case len(q.chunks) > 0 && !expired(q.chunks[0].arrival):
			if arrival := q.chunks[0].arrival; wake.IsZero() || arrival.Before(wake) {
				wake = arrival
			}
		case len(q.chunks) > 0:
			first := q.chunks[0]
			n := copy(p, first.data)
			if first.from == nil && n < len(first.data) {
				q.chunks[0].data, q.size = first.data[n:], q.size-n
			} else {
				q.chunks, q.size = q.chunks[1:], q.size-len(first.data)
			}
			q.changed.Broadcast()
			return n, first.from, nil
		case q.writeClosed:
			return 0, nil, io.EOF
		}
		q.waitLocked(wake)
	}
}

// write appends p to a stream. Unless block is set, it appends only the bytes that fit.
func (q *queue) write(p []byte, block bool) (written int, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for ; ; q.waitLocked(q.writeDeadline) {
		switch {
		case q.writeClosed:
			return written, net.ErrClosed
		case q.readClosed:
			return written, syscall.EPIPE
		case expired(q.writeDeadline):
			return written, os.ErrDeadlineExceeded
		}
		if n := min(len(p)-written, streamBufferBytes-q.size); n > 0 {
			q.pushLocked(p[written:written+n], nil)
			written += n
		}
		if written == len(p) || !block {
			return written, nil
		}
	}
}

// conn is one end of a TCP connection.
type conn struct {
	local, remote *net.TCPAddr
	in, out       *queue
}

func (c *conn) Read(p []byte) (int, error) {
	n, _, err := c.in.read(p)
	return n, err
}

func (c *conn) Write(p []byte) (int, error) { return c.out.write(p, true) }

// TryWrite is a non-blocking Write.
func (c *conn) TryWrite(p []byte) (int, error) { return c.out.write(p, false) }

func (c *conn) CloseWrite() error { return c.out.update(func() { c.out.writeClosed = true }) }

func (c *conn) Close() error {
	return errors.Join(c.in.update(func() { c.in.readClosed = true }), c.CloseWrite())
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error {
	return c.in.update(func() { c.in.readDeadline = t })
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.out.update(func() { c.out.writeDeadline = t })
}

// packetConn is a UDP socket.
type packetConn struct {
	network   *Network
	addr      *net.UDPAddr
	in        *queue
	unbind    func()
	closeOnce sync.Once
}

func (c *packetConn) ReadFrom(p []byte) (int, net.Addr, error) { return c.in.read(p) }

func (c *packetConn) WriteTo(p []byte, addr net.Addr) (int, error) {
	to, ok := addr.(*net.UDPAddr)
	if !ok {
		return 0, syscall.EINVAL
	}
	at, n := to.AddrPort(), c.network
	n.mu.Lock()
	open, drop := n.bound[endpoint{true, c.addr.AddrPort()}] == c, n.drop
	peer, _ := n.bound[endpoint{true, netip.AddrPortFrom(at.Addr().Unmap(), at.Port())}].(*packetConn)
	n.mu.Unlock()
	switch {
	case !open:
		return 0, net.ErrClosed
	case peer == nil, drop != nil && drop(c.addr.String(), len(p)):
		return len(p), nil
	}
	return len(p), peer.in.update(func() {
		if peer.in.size+len(p) <= packetBufferBytes {
			peer.in.pushLocked(p, c.addr)
		}
	})
}

func (c *packetConn) Close() error {
	c.closeOnce.Do(c.unbind)
	return c.in.update(func() { c.in.readClosed = true })
}

func (c *packetConn) LocalAddr() net.Addr           { return c.addr }
func (c *packetConn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

func (c *packetConn) SetReadDeadline(t time.Time) error {
	return c.in.update(func() { c.in.readDeadline = t })
}

// SetWriteDeadline has no effect, because a write never blocks.
func (c *packetConn) SetWriteDeadline(time.Time) error { return nil }

// SetReadBuffer and SetWriteBuffer have no effect. quic-go prints a warning for a socket without them.
func (c *packetConn) SetReadBuffer(int) error  { return nil }
func (c *packetConn) SetWriteBuffer(int) error { return nil }
