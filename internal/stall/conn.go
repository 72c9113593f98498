package stall

import (
	"errors"
	"net"
	"slices"
	"sync"
	"time"
)

// renewalBytes is the progress that renews the deadlines of a connection. It also limits how long a peer that sends
// one byte at a time can keep a transfer alive.
const renewalBytes = 64 << 10

// RenewDeadlines returns a connection whose deadlines limit a stall instead of a whole transfer. Whenever another
// 64 KiB have been read or written, each deadline starts again with the time that it had left when it was set. A
// deadline in the past is never renewed, so it still interrupts a blocked call.
func RenewDeadlines(c net.Conn) net.Conn { return &renewingConn{Conn: c} }

type renewingConn struct {
	net.Conn

	mu                      sync.Mutex // held while a deadline is set, so that a renewal cannot undo a later one
	readWindow, writeWindow time.Duration
	bytes                   int // since the last renewal
}

func (c *renewingConn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *renewingConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readWindow = time.Until(t) // negative for the zero time
	return c.Conn.SetReadDeadline(t)
}

func (c *renewingConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeWindow = time.Until(t)
	return c.Conn.SetWriteDeadline(t)
}

func (c *renewingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.moved(n)
	return n, err
}

func (c *renewingConn) Write(p []byte) (written int, _ error) {
	for piece := range slices.Chunk(p, renewalBytes) {
		n, err := c.Conn.Write(piece)
		written += n
		if err != nil {
			return written, err
		}
		c.moved(n)
	}
	return written, nil
}

// moved ignores the errors of setting a deadline, because the next read or write reports a closed connection.
func (c *renewingConn) moved(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.bytes += n; c.bytes < renewalBytes {
		return
	}
	c.bytes = 0
	if c.readWindow > 0 {
		_ = c.Conn.SetReadDeadline(time.Now().Add(c.readWindow))
	}
	if c.writeWindow > 0 {
		_ = c.Conn.SetWriteDeadline(time.Now().Add(c.writeWindow))
	}
}
