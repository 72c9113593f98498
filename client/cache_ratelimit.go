package client

import (
	"context"
	"time"
)

// RateLimiter is a fixed-window rate limiter that all clients of a durable cache share. A key's window starts with its
// first event, and is timed by the server. Each decision takes one round trip, and a denial writes nothing. It is safe
// for concurrent use.
type RateLimiter struct {
	cache  *Cache
	limit  int64
	window time.Duration
}

// RateLimiter returns a limiter that allows each key limit events per window. It uses the counter with that key, so
// limiters with different settings need different keys. If the counter has no expiry, or one beyond the window, the
// limiter makes it expire after one window.
func (c *Cache) RateLimiter(limit int64, window time.Duration) *RateLimiter {
	return &RateLimiter{cache: c, limit: limit, window: window}
}

// RateDecision is the result of RateLimiter.Allow.
type RateDecision struct {
	Allowed    bool
	Remaining  int64         // events left in the window
	ResetAfter time.Duration // time until the window ends
}

var errRateArguments = &Error{
	Code: CodeInvalidRequest, Class: ClassFatal,
	Message: "a rate limiter needs a positive window, and a number of events from 1 to its limit",
}

// Allow counts one event for key, unless that would exceed the limit. After ErrOutcomeUnknown, the event may have been
// counted.
func (l *RateLimiter) Allow(ctx context.Context, key string) (RateDecision, error) {
	return l.AllowN(ctx, key, 1)
}

// AllowN is like Allow for n events, of which it counts all or none.
func (l *RateLimiter) AllowN(ctx context.Context, key string, n int64) (RateDecision, error) {
	if n < 1 || n > l.limit || l.window <= 0 {
		return RateDecision{}, errRateArguments
	}
	e, applied, err := l.cache.do(ctx, OpAddUpTo(key, n, l.limit, l.window))
	if err != nil {
		return RateDecision{}, err
	}
	window := time.Duration(ttlMillis(l.window)) * time.Millisecond
	if e.Exists && (e.TTL == 0 || e.TTL-time.Duration(l.cache.c.ttlExcess.Load()) > window) {
		// Another writer created the counter. An event that was counted is allowed even if the repair fails, and the
		// next call repeats it.
		if err := l.restartWindow(ctx, key, window); err != nil && !applied {
			return RateDecision{}, err
		}
		e.TTL = window
	}
	return RateDecision{Allowed: applied, Remaining: max(l.limit-e.Counter, 0), ResetAfter: e.TTL}, nil
}

// restartWindow makes a counter expire after window.
//
// While the clocks of a cluster differ, the server adds the difference to every TTL. The client must learn that excess.
// Otherwise each call would find the TTL too long and restart the window, which would then never end.
func (l *RateLimiter) restartWindow(ctx context.Context, key string, window time.Duration) error {
	res, err := l.cache.Transact(ctx, OpExpireCounter(key, window), OpCounter(key))
	if err == nil && res.Applied && res.Entries[1].Exists {
		l.cache.c.ttlExcess.Store(int64(max(res.Entries[1].TTL-window, 0)))
	}
	return err
}
