package stall

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MarkBytes is the amount of data that counts as progress for a Meter. It is one TLS record, so that many transfers
	// can share a slow link. A peer that sends one byte at a time does not reach it.
	MarkBytes = 16 << 10
	// MaxPause limits how much a Clock can delay one timeout. It is long enough for one lookup to finish or fail.
	MaxPause = 30 * time.Second
	// pausedInterval is the minimum time between two checks of a timeout whose clock is paused.
	pausedInterval = 50 * time.Millisecond
)

// ErrStalled is wrapped by the error of a transfer that has begun and then stopped.
var ErrStalled = errors.New("the transfer has stalled")

// Clock measures the time that a client spends on the lookup of host names, which its timeouts leave out. The zero
// value is ready to use, and it is safe for concurrent use.
type Clock struct {
	outer *Clock // if not nil, it is paused along with this one

	mu     sync.Mutex
	pauses int
	since  time.Time     // when pauses became positive
	total  time.Duration // of the pauses before since
}

type clockKey struct{}

// WithClock returns a context whose later timeouts all use c.
func WithClock(ctx context.Context, c *Clock) context.Context {
	return context.WithValue(ctx, clockKey{}, c)
}

// WithOwnClock returns a context whose later timeouts leave out only the pauses that it causes itself. Use it to detect
// a failure, which an unrelated lookup must not delay.
func WithOwnClock(ctx context.Context) context.Context {
	outer, _ := ctx.Value(clockKey{}).(*Clock)
	return WithClock(ctx, &Clock{outer: outer})
}

// Pause stops the clock of ctx, if it has one, until the first call to resume.
func Pause(ctx context.Context) (resume func()) {
	c, _ := ctx.Value(clockKey{}).(*Clock)
	return c.pause()
}

func (c *Clock) pause() (resume func()) {
	if c == nil {
		return func() {}
	}
	resumeOuter := c.outer.pause()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pauses++; c.pauses == 1 {
		c.since = time.Now()
	}
	return sync.OnceFunc(func() {
		resumeOuter()
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.pauses--; c.pauses == 0 {
			c.total += time.Since(c.since)
		}
	})
}

// Paused returns the total time for which c has been paused, and whether it is paused now.
func (c *Clock) Paused() (total time.Duration, now bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pauses == 0 {
		return c.total, false
	}
	return c.total + time.Since(c.since), true
}

// Meter records when a stream last made progress. The zero value is ready to use, and it is safe for concurrent use.
type Meter struct{ last atomic.Pointer[time.Time] }

// Mark records that the stream has moved another MarkBytes.
func (m *Meter) Mark() { m.last.Store(new(time.Now())) }

// Last returns the time of the latest Mark, or the zero time. m may be nil.
func (m *Meter) Last() time.Time {
	if m != nil {
		if t := m.last.Load(); t != nil {
			return *t
		}
	}
	return time.Time{}
}

// MarkingReader calls Mark whenever another MarkBytes have been read.
type MarkingReader struct {
	io.Reader
	Mark  func()
	bytes int
}

// Reset discards the bytes since the last Mark, so that small messages do not add up to progress.
func (r *MarkingReader) Reset() { r.bytes = 0 }

// Read implements io.Reader.
func (r *MarkingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if r.bytes += n; r.bytes >= MarkBytes {
		r.bytes = 0
		r.Mark()
	}
	return n, err
}

// timeout is the context of WithTimeout.
type timeout struct {
	context.Context //nolint:containedctx // it is a context

	cancel  context.CancelCauseFunc
	outer   *timeout
	limit   time.Duration
	cause   error
	clock   *Clock
	meter   atomic.Pointer[Meter]
	expired atomic.Bool

	mu           sync.Mutex
	timer        *time.Timer
	start        time.Time
	pausedBefore time.Duration // the clock's total at start
}

type timeoutKey struct{}

// WithTimeout limits a client's request, which may consist of lookups, attempts and transfers. It is like
// context.WithTimeoutCause, except that the time stands still during a [Pause], and starts again at each Mark of the
// Meter that was passed to [Watch]. If such a transfer stops, the cause also wraps ErrStalled.
//
// Use context.Cause for the error: contexts that are derived from the result report context.Canceled.
func WithTimeout(ctx context.Context, limit time.Duration, cause error) (context.Context, context.CancelFunc) {
	t := &timeout{limit: limit, cause: cause, start: time.Now()}
	t.outer, _ = ctx.Value(timeoutKey{}).(*timeout)
	if t.clock, _ = ctx.Value(clockKey{}).(*Clock); t.clock == nil {
		t.clock = new(Clock)
	}
	t.pausedBefore, _ = t.clock.Paused()
	t.Context, t.cancel = context.WithCancelCause(ctx)
	t.check()
	return t, func() {
		t.cancel(nil)
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.timer != nil {
			t.timer.Stop()
		}
	}
}

func (t *timeout) Value(key any) any {
	switch key.(type) {
	case timeoutKey:
		return t
	case clockKey:
		return t.clock
	}
	return t.Context.Value(key)
}

func (t *timeout) Err() error {
	err := t.Context.Err()
	if err != nil && (t.expired.Load() || errors.Is(context.Cause(t.Context), context.DeadlineExceeded)) {
		return context.DeadlineExceeded
	}
	return err
}

// check ends the context if its time has passed, and otherwise schedules the next check.
func (t *timeout) check() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.Context.Err() != nil {
		return
	}
	paused, isPaused := t.clock.Paused()
	left, cause := t.limit+min(paused-t.pausedBefore, MaxPause)-time.Since(t.start), t.cause
	if last := t.meter.Load().Last(); last.After(t.start) {
		left, cause = max(left, t.limit-time.Since(last)), Error(t.limit, cause)
	}
	if left <= 0 {
		t.expired.Store(true)
		t.cancel(cause)
		return
	}
	if isPaused {
		left = max(left, pausedInterval)
	}
	if t.timer == nil {
		t.timer = time.AfterFunc(left, t.check)
	} else {
		t.timer.Reset(left)
	}
}

// Renew starts the innermost timeout of ctx again. Call it when one of a fixed number of steps has finished.
func Renew(ctx context.Context) {
	if t, ok := ctx.Value(timeoutKey{}).(*timeout); ok {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.start = time.Now()
		t.pausedBefore, _ = t.clock.Paused()
	}
}

// Error returns the error of a transfer that has begun, and then made no progress for limit.
func Error(limit time.Duration, cause error) error {
	return fmt.Errorf("%w for %v: %w", ErrStalled, limit, cause)
}

// Watch makes m extend all timeouts of ctx, in place of an earlier Meter.
func Watch(ctx context.Context, m *Meter) {
	for t, _ := ctx.Value(timeoutKey{}).(*timeout); t != nil; t = t.outer {
		t.meter.Store(m)
	}
}

// Unwatch withdraws the time that a Meter has added, which may end ctx. Call it after a failed attempt: a request that
// transfers data and fails each time would otherwise be retried for ever.
func Unwatch(ctx context.Context) {
	for t, _ := ctx.Value(timeoutKey{}).(*timeout); t != nil; t = t.outer {
		if t.meter.Swap(nil) != nil {
			t.check()
		}
	}
}

// WatchReader returns a reader whose progress extends the timeouts of ctx.
func WatchReader(ctx context.Context, r io.Reader) io.Reader {
	m := new(Meter)
	Watch(ctx, m)
	return &MarkingReader{Reader: r, Mark: m.Mark}
}
