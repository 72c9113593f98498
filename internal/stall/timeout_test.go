package stall

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeout(t *testing.T) {
	const limit = 10 * time.Second
	transfer := func(ctx context.Context, marks int) {
		var m Meter
		Watch(ctx, &m)
		for range marks {
			time.Sleep(limit / 2)
			m.Mark()
		}
	}
	for name, c := range map[string]struct {
		run     func(context.Context)
		want    time.Duration
		stalled bool
	}{
		"no response": {run: func(ctx context.Context) { transfer(ctx, 0) }, want: limit},
		"progress":    {run: func(ctx context.Context) { transfer(ctx, 6) }, want: 4 * limit, stalled: true},
		"failed attempt": {want: 3 * limit, run: func(ctx context.Context) {
			transfer(ctx, 6)
			Unwatch(ctx)
		}},
		"lookup": {want: limit + 15*time.Second, run: func(ctx context.Context) {
			defer Pause(WithOwnClock(ctx))()
			time.Sleep(15 * time.Second)
		}},
		"steps": {want: limit + limit/2, run: func(ctx context.Context) {
			time.Sleep(limit / 2)
			Renew(ctx.(*timeout).outer)
		}},
		"endless lookups": {want: limit + MaxPause, run: func(ctx context.Context) { Pause(ctx) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				outer, cancel := WithTimeout(t.Context(), limit, context.DeadlineExceeded)
				defer cancel()
				inner, cancel := WithTimeout(outer, time.Hour, errors.ErrUnsupported)
				defer cancel()
				c.run(inner)
				<-inner.Done()
				cause := context.Cause(inner)
				if got := time.Since(start); got != c.want || errors.Is(cause, ErrStalled) != c.stalled {
					t.Errorf("ended after %v with %v, want %v", got, cause, c.want)
				}
				if !errors.Is(cause, context.DeadlineExceeded) || !errors.Is(inner.Err(), context.DeadlineExceeded) {
					t.Errorf("got the cause %v and the error %v", cause, inner.Err())
				}
			})
		})
	}
}

func TestOwnClockIgnoresOtherPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared, start := WithClock(t.Context(), new(Clock)), time.Now()
		defer Pause(shared)()
		ctx, cancel := WithTimeout(WithOwnClock(shared), time.Second, context.DeadlineExceeded)
		defer cancel()
		if <-ctx.Done(); time.Since(start) != time.Second {
			t.Errorf("ended after %v", time.Since(start))
		}
	})
}
