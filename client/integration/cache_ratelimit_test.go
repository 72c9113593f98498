package integration

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestRateLimiterRepairsAMissingOrLongExpiry(t *testing.T) {
	withCache(t, 1, func(t *testing.T, _ *testServer, c *client.Cache) {
		ctx, limiter := t.Context(), c.RateLimiter(1, time.Minute)
		for _, ttl := range []time.Duration{0, 61 * time.Second} {
			for _, count := range []int64{0, 1} {
				key := fmt.Sprint(ttl, count)
				_, err := c.AddExpiring(ctx, key, count, ttl)
				must(t, err)
				printed(t, fmt.Sprintf("{%t 0 1m0s} <nil>", count == 0))(limiter.Allow(ctx, key))
				time.Sleep(time.Minute / 2)
				printed(t, "{false 0 30s} <nil>")(limiter.Allow(ctx, key))
				time.Sleep(time.Minute / 2)
				printed(t, "{true 0 1m0s} <nil>")(limiter.Allow(ctx, key))
			}
		}
	})
}

func TestRateLimiterDoesNotKeepRestartingAWindowWhileClocksDiffer(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "a")
		var restarts atomic.Int64
		f.withLock(func() {
			f.onRequest = func(st *fakeStream, m wire.Message) bool {
				call, ok := m.(*fakeCacheCall)
				full := wire.CacheOutcome{Exists: true, Counter: 1, TTLMillis: 65_000}
				if ok && call.Op == wire.OpTransaction {
					restarts.Add(1)
					applied := wire.CacheOutcome{Applied: true}
					st.send(&wire.CacheResult{CacheOutcome: applied, Steps: []wire.CacheOutcome{applied, full}})
				} else if ok {
					st.send(&wire.CacheResult{CacheOutcome: full})
				}
				return ok
			}
		})
		c := f.connect().Cache("c")
		for range 3 {
			_, err := c.RateLimiter(1, time.Minute).Allow(t.Context(), "k")
			must(t, err)
		}
		printed(t, "1")(restarts.Load())
	})
}
