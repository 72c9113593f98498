package stall

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

// ErrStalled is matched by the error of a context that WithPolicy has ended.
var ErrStalled = errors.New("the transfer has stalled")

// stallError is also a context.DeadlineExceeded, so that callers do not take it for a shutdown.
type stallError struct{ window time.Duration }

func (e stallError) Error() string { return fmt.Sprintf("%v for %v", ErrStalled, e.window) }
func (stallError) Unwrap() []error { return []error{ErrStalled, context.DeadlineExceeded} }

// stallContext returns the stall from Err, because most libraries report that instead of context.Cause.
type stallContext struct{ context.Context } //nolint:containedctx // it is a context

func (c stallContext) Err() error {
	if stalled, ok := errors.AsType[stallError](context.Cause(c.Context)); ok {
		return stalled
	}
	return c.Context.Err()
}

// watchdog cancels a context unless its timer is reset in time.
type watchdog struct {
	policy Policy

	mu    sync.Mutex
	timer *time.Timer // nil once the context is released
	bytes int64       // since the timer was last reset
}

type watchdogKey struct{}

// WithPolicy is like context.WithTimeout with p.Window, but the time starts again whenever [Progress] has reported
// another p.MinBytes for the context. After a stall, its error matches ErrStalled and context.DeadlineExceeded.
func WithPolicy(ctx context.Context, p Policy) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	w := &watchdog{policy: p, timer: time.AfterFunc(p.Window, func() { cancel(stallError{p.Window}) })}
	return stallContext{context.WithValue(ctx, watchdogKey{}, w)}, func() {
		cancel(nil)
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.timer != nil {
			w.timer.Stop()
			w.timer = nil
		}
	}
}

// Progress reports n transferred bytes to the innermost WithPolicy of ctx, if there is one. It is safe for concurrent
// use.
func Progress(ctx context.Context, n int) {
	w, ok := ctx.Value(watchdogKey{}).(*watchdog)
	if !ok {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.bytes += int64(n); w.bytes >= w.policy.MinBytes && w.timer != nil {
		w.bytes = 0
		w.timer.Reset(w.policy.Window)
	}
}

// Body returns a reader that reports the bytes of body to [Progress].
func Body(ctx context.Context, body io.ReadCloser) io.ReadCloser {
	return &reportingBody{ReadCloser: body, report: func(n int) { Progress(ctx, n) }}
}

type reportingBody struct {
	io.ReadCloser
	report func(n int)
}

func (b *reportingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.report(n)
	return n, err
}
