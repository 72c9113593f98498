package pace

import (
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/stall"
)

const (
	// timePerByte is the inverse of the minimum rate, 1 kB/s. That is low because many connections can share a link.
	timePerByte = time.Millisecond
	// maxCredit limits the time that a fast start can earn for a slow remainder. It bridges retransmissions.
	maxCredit = 10 * time.Second
	// writeChunkBytes is the unit in which the progress of a write is measured.
	writeChunkBytes = 64 << 10
)

// Watch returns a connection that stops the clock while a message is moving at the minimum rate. The wait for the
// first bytes of a response always counts, so the protocol must consist of requests and responses. The connection's own
// deadlines are those of [stall.RenewDeadlines]. Put TLS on top of the result.
func (c *Clock) Watch(nc net.Conn) net.Conn { return &conn{Conn: stall.RenewDeadlines(nc), clock: c} }

type conn struct {
	net.Conn
	clock     *Clock
	receiving atomic.Bool // the response has begun
	// The time that the bytes of each direction have earned, and that is not spent yet.
	readCredit, writeCredit atomic.Int64
}

func (c *conn) Read(p []byte) (int, error) {
	start := time.Now()
	n, err := c.Conn.Read(p)
	if n == 0 {
		return 0, err
	}
	if c.receiving.Swap(true) {
		c.moved(&c.readCredit, n, time.Since(start))
	} else {
		c.readCredit.Store(0)
	}
	return n, err
}

func (c *conn) Write(p []byte) (written int, _ error) {
	c.receiving.Store(false)
	for chunk := range slices.Chunk(p, writeChunkBytes) {
		start := time.Now()
		n, err := c.Conn.Write(chunk)
		if written += n; err != nil {
			return written, err
		}
		c.moved(&c.writeCredit, n, time.Since(start))
	}
	return written, nil
}

// moved excludes the time that it took to move n bytes, as far as the minimum rate allows. It never excludes more than
// has passed, so a peer that falls silent is noticed within the original timeout.
func (c *conn) moved(credit *atomic.Int64, n int, took time.Duration) {
	earned := time.Duration(credit.Load()) + time.Duration(n)*timePerByte
	excluded := min(took, earned)
	credit.Store(int64(min(earned-excluded, maxCredit)))
	c.clock.pause(excluded)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.receiving.Store(false) // with pipelining, no write separates two responses
	return c.Conn.SetReadDeadline(t)
}
