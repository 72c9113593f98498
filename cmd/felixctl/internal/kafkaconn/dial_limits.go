package kafkaconn

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

// dialLimits chooses the timeout of each dial. franz-go sends many requests to an arbitrary broker, and tries the next
// only after the dial has failed. A broker that drops packets, or accepts connections but never responds, must not use
// up the time of a command that way.
type dialLimits struct {
	command, attempt time.Duration // the timeout of the command, and the maximum for one dial

	mu         sync.Mutex
	slowest    time.Duration // of the successful dials
	reached    map[string]bool
	timedOutAt map[string]time.Time
}

func newDialLimits(command, attempt time.Duration) *dialLimits {
	return &dialLimits{
		command: command, attempt: attempt, reached: map[string]bool{}, timedOutAt: map[string]time.Time{},
	}
}

// dial calls connect with the timeout for addr. The broker's first response has the same timeout, and only that
// response counts as success.
func (l *dialLimits) dial(addr string, connect func(time.Duration) (net.Conn, error)) (net.Conn, error) {
	started, timeout := time.Now(), l.timeout(addr)
	finish := func(err error) { l.record(addr, time.Since(started), err) }
	conn, err := connect(timeout)
	if err != nil {
		finish(err)
		return nil, err
	}
	return &firstReadConn{Conn: conn, timeout: timeout, finish: finish}, nil
}

// firstReadConn limits the time of a connection's first Read.
type firstReadConn struct {
	net.Conn
	timeout time.Duration
	finish  func(error) // nil after the first Read
}

func (c *firstReadConn) Read(p []byte) (int, error) {
	if c.finish == nil {
		return c.Conn.Read(p)
	}
	timer := time.AfterFunc(c.timeout, func() { _ = c.Close() }) // the client sets the deadlines
	n, err := c.Conn.Read(p)
	if !timer.Stop() {
		n, err = 0, &net.OpError{Op: "read", Net: "tcp", Addr: c.RemoteAddr(), Err: context.DeadlineExceeded}
	}
	c.finish(err)
	c.finish = nil
	return n, err
}

func (l *dialLimits) timeout(addr string) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	limit := l.command / 4
	switch {
	case l.reached[addr]:
		return l.attempt // the link may be congested
	case l.timedOutRecentlyLocked(addr): // franz-go repeats a failed handshake before it tries the next broker
		limit = l.command / 40
	case len(l.reached) == 0:
		return l.attempt // the link may be slow
	}
	return min(max(limit, 4*l.slowest), l.attempt)
}

func (l *dialLimits) record(addr string, elapsed time.Duration, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		l.reached[addr], l.slowest = true, max(l.slowest, elapsed)
	case !isTimeout(err): // a refusal costs no time, and says nothing about how long a connection takes
	case !l.timedOutRecentlyLocked(addr): // a distant broker thus gets a longer attempt from time to time
		l.timedOutAt[addr] = time.Now()
	}
}

func isTimeout(err error) bool {
	netErr, ok := errors.AsType[net.Error](err)
	return ok && netErr.Timeout()
}

func (l *dialLimits) timedOutRecentlyLocked(addr string) bool {
	return time.Since(l.timedOutAt[addr]) < l.command
}
