package pace

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/network"
)

const (
	// minRecheck keeps a timeout that is nearly due from spinning while its clock is stopped.
	minRecheck = 10 * time.Millisecond
	// maxFailedAddrs limits Clock.failed, because the server chooses the addresses.
	maxFailedAddrs = 1024
)

// Clock measures the time that a client spends without progress. The zero value is ready for use. It is safe for
// concurrent use.
type Clock struct {
	mu          sync.Mutex
	paused      time.Duration // the total of the pauses, except for pending lookups
	pausedUntil time.Time     // the end of the latest one, so that concurrent pauses count once; see also PauseFor
	lookups     []time.Time   // when each pending lookup started, oldest first
	lookupErr   error         // of the latest dial
	// failed holds the addresses whose latest dial has failed. Their lookups do not stop the clock, or a client that
	// keeps dialing a dead server would take many times its timeout to notice.
	failed map[string]bool
}

// Paused returns the total time for which the clock has been stopped. It includes a pending lookup, but not a failed
// one, so that repeated failures reach a timeout.
func (c *Clock) Paused() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.lookups) == 0 {
		return c.paused + min(0, time.Since(c.pausedUntil))
	}
	return c.paused + min(time.Since(c.lookups[0]), time.Since(c.pausedUntil))
}

// Now returns the clock's time. It can only be compared with other results of the same clock.
func (c *Clock) Now() time.Time { return time.Now().Add(-c.Paused()) }

// pause excludes the duration that has just ended.
func (c *Clock) pause(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pauseLocked(d, time.Now())
}

// PauseFor stops the clock for the next d, for example because the server has throttled the client.
func (c *Clock) PauseFor(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pauseLocked(d, time.Now().Add(d))
}

// pauseLocked excludes the duration d before end. If end is in the future, Paused subtracts the part that is to come.
func (c *Clock) pauseLocked(d time.Duration, end time.Time) {
	if end.After(c.pausedUntil) {
		c.paused += min(d, end.Sub(c.pausedUntil))
		c.pausedUntil = end
	}
}

// Dial is like [network.Dial], and stops the clock during the lookup, unless the previous dial of addr has failed. Pass
// the result to [Clock.Watch].
func (c *Clock) Dial(
	ctx context.Context, dialer network.Dialer, protocol, addr string, connectTimeout time.Duration,
) (net.Conn, error) {
	if replaced, ok := dialer.(network.Network); ok {
		ctx = network.With(ctx, replaced) // network.Dial cannot see it through the wrapper
	}
	endLookup := c.startLookup(addr)
	var lookup sync.Once
	conn, err := network.Dial(ctx, dialerFunc(func(ctx context.Context, protocol, addr string) (net.Conn, error) {
		lookup.Do(func() { endLookup(nil) })
		return dialer.DialContext(ctx, protocol, addr)
	}), protocol, addr, connectTimeout)
	lookup.Do(func() { endLookup(err) })
	if ctx.Err() == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.recordDialLocked(addr, err)
	}
	return conn, err
}

func (c *Clock) recordDialLocked(addr string, err error) {
	if c.failed == nil || len(c.failed) >= maxFailedAddrs {
		c.failed = map[string]bool{}
	}
	c.failed[addr], c.lookupErr = err != nil, nil
	if lookupErr, ok := errors.AsType[*net.DNSError](err); ok {
		c.lookupErr = lookupErr
	}
}

type dialerFunc func(ctx context.Context, protocol, addr string) (net.Conn, error)

func (f dialerFunc) DialContext(ctx context.Context, protocol, addr string) (net.Conn, error) {
	return f(ctx, protocol, addr)
}

func (c *Clock) startLookup(addr string) (end func(error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed[addr] {
		return func(error) {}
	}
	started := time.Now()
	c.lookups = append(c.lookups, started)
	return func(err error) { c.endLookup(started, err) }
}

func (c *Clock) endLookup(started time.Time, err error) {
	if err == nil {
		c.pause(time.Since(started)) // first, so that the clock does not jump ahead in between
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.IndexFunc(c.lookups, started.Equal); i >= 0 {
		c.lookups = slices.Delete(c.lookups, i, i+1)
	}
}

// LookupError returns the error of the latest dial if its lookup failed, and otherwise nil. It explains a timeout of a
// library that retries silently.
func (c *Clock) LookupError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lookupErr
}

// WithTimeout is like [context.WithTimeout], but measures the timeout on c. A deadline of parent still applies.
func (c *Clock) WithTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	inner, cancel := context.WithCancelCause(parent)
	deadline := c.Now().Add(timeout)
	var checkAfter func(time.Duration)
	checkAfter = func(wait time.Duration) {
		// A derived context serves as the timer, because the end of inner releases it.
		timer, release := context.WithTimeout(inner, wait)
		context.AfterFunc(timer, func() {
			release()
			if left := deadline.Sub(c.Now()); left > 0 && inner.Err() == nil {
				checkAfter(max(left, minRecheck))
			} else {
				cancel(context.DeadlineExceeded) // this has no effect if inner has ended
			}
		})
	}
	checkAfter(timeout)
	return &timeoutContext{Context: parent, inner: inner}, func() { cancel(nil) }
}

// timeoutContext reports the expiry of inner as context.DeadlineExceeded. Its values come from the parent. If they came
// from inner, derived contexts would attach to that directly, and report context.Canceled.
type timeoutContext struct {
	context.Context
	inner context.Context
}

func (c *timeoutContext) Done() <-chan struct{} { return c.inner.Done() }

func (c *timeoutContext) Err() error {
	err := c.inner.Err()
	if err != nil && errors.Is(context.Cause(c.inner), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}

// Transport replaces http.Client.Timeout. It limits each request of Next, including the body of its response, to
// Timeout on Clock. The same clock must watch the connections of Next.
type Transport struct {
	Next    http.RoundTripper
	Clock   *Clock
	Timeout time.Duration
}

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := t.Clock.WithTimeout(req.Context(), t.Timeout)
	resp, err := t.Next.RoundTrip(req.WithContext(ctx))
	if err != nil {
		cancel()
		return nil, err
	}
	resp.Body = cancelingBody{resp.Body, cancel}
	return resp, nil
}

type cancelingBody struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (b cancelingBody) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}
