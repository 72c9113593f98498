package kafkaproto

import (
	"time"
)

// armReadDeadline ensures that a blocked read wakes up for the next call to checkTimeouts. It keeps the current
// deadline if possible, because setting one costs more than decoding a request.
func (c *conn) armReadDeadline() error {
	now := time.Now()
	next := c.nextCheck(now)
	if c.readDeadline.After(now) && !c.readDeadline.After(next.Add(deadlineSlack)) {
		return nil
	}
	c.readDeadline = next
	if err := c.nc.SetReadDeadline(next); err != nil {
		return err
	}
	if c.draining.Load() {
		return errEndOfInput
	}
	return nil
}

// nextCheck returns when checkTimeouts should next run.
func (c *conn) nextCheck(now time.Time) time.Time {
	next := now.Add(shrinkStackAfter)
	if c.stackShrunk {
		next = c.lastRequest.Add(c.srv.opts.idleTimeout)
		if !next.After(now) {
			next = now.Add(c.srv.opts.idleTimeout) // responses are pending, so the connection is not idle
		}
	}
	if !c.authenticated {
		if deadline := c.started.Add(c.srv.opts.AuthTimeout); deadline.Before(next) {
			next = deadline
		}
	}
	return next
}

// checkTimeouts runs when a read deadline expires. It returns nil to keep waiting, errShrinkStack to move to a new
// goroutine, or the reason to close the connection.
func (c *conn) checkTimeouts() error {
	now := time.Now()
	switch {
	case c.draining.Load():
		return errEndOfInput
	case !c.authenticated && now.Sub(c.started) >= c.srv.opts.AuthTimeout:
		c.srv.metrics.countRejection(rejectAuthTimeout)
		return errAuthTimeout
	case !c.in.deadline.IsZero():
		if now.After(c.in.deadline) {
			return errStalled
		}
		return nil
	case c.in.w > 0: // a partial length prefix does not count as activity
		if now.Sub(c.lastRequest) >= c.srv.opts.idleTimeout {
			return errIdle
		}
		return nil
	}
	quiet := now.Sub(c.lastRequest)
	switch {
	case quiet >= c.srv.opts.idleTimeout && c.idle():
		return errIdle
	case quiet >= shrinkStackAfter && !c.stackShrunk:
		c.stackShrunk = true
		return errShrinkStack
	default:
		return nil
	}
}

// idle reports whether the connection has no pending requests or unwritten responses.
func (c *conn) idle() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.slots.Len() == 0 && !c.writing
}
