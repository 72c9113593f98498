package integration

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestCacheWritesAreNotRetriedAfterLostResponse(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "a")
		var adds atomic.Int64
		f.withLock(func() {
			f.onRequest = func(st *fakeStream, m wire.Message) bool {
				call, ok := m.(*fakeCacheCall)
				if ok && call.Op == wire.OpCounterGet {
					st.send(counterResult(adds.Load()))
				} else if ok {
					adds.Add(1)
					f.disconnect()
				}
				return ok
			}
		})
		c := f.connect().Cache("c")
		if _, err := c.Add(t.Context(), "k", 1); !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Errorf("Add: got %v, want ErrOutcomeUnknown", err)
		}
		_, err := c.Transact(t.Context(), client.OpAdd("k", 1, 0), client.OpGet("k"))
		if !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Errorf("Transact: got %v, want ErrOutcomeUnknown", err)
		}
		if sum, err := c.Counter(t.Context(), "k"); sum != 2 {
			t.Errorf("Counter = %d, %v; want 2", sum, err)
		}
	})
}

// withCache runs test on fake time, with a durable cache that has the contract's routing.
func withCache(t *testing.T, shards int, test func(t *testing.T, s *testServer, c *client.Cache)) {
	memnet.Test(t, func(t *testing.T) {
		s := startServer(t)
		s.CallAPI(http.MethodPost, "/v1/tenants/default/namespaces/default/caches",
			map[string]any{"cache": "c", "shards": shards})
		test(t, s, s.connect().Cache("c"))
	})
}

// printed returns a function that expects the printed form of its arguments.
func printed(t *testing.T, want string) func(...any) {
	return func(got ...any) {
		t.Helper()
		if text := fmt.Sprint(got); text != "["+want+"]" {
			t.Errorf("got %s, want [%s]", text, want)
		}
	}
}

func TestCacheTTLsAndTransactionsSurviveARestart(t *testing.T) {
	withCache(t, 1, func(t *testing.T, s *testServer, c *client.Cache) {
		ctx := t.Context()
		ops := []client.CacheOp{client.OpAdd("n", 2, time.Minute), client.OpCheck("k", client.NoVersion), client.OpPut("k", nil, 0)}
		res, err := c.Transact(ctx, ops...)
		must(t, err)
		printed(t, "true 2 1m0s")(res.Applied, res.Entries[0].Counter, res.Entries[0].TTL)
		printed(t, "{false [] 1} <nil>")(c.Transact(ctx, ops...))
		printed(t, "0s <nil>")(c.TTL(ctx, "k"))
		printed(t, "<nil> <nil> felix: cache miss")(c.Expire(ctx, "k", time.Minute), c.ExpireCounter(ctx, "n", 0), c.Expire(ctx, "n", 0))
		s.Restart()
		time.Sleep(time.Minute)
		printed(t, "0s felix: cache miss")(c.TTL(ctx, "k"))
		printed(t, "2 <nil>")(c.Counter(ctx, "n"))
		printed(t, "true <nil>")(c.DeleteCounter(ctx, "n"))
		printed(t, "0s felix: cache miss")(c.CounterTTL(ctx, "n"))
	})
}

func TestScanAndGetManySpanShardsButATransactionDoesNot(t *testing.T) {
	withCache(t, 2, func(t *testing.T, _ *testServer, c *client.Cache) {
		ctx, keys, deletes := t.Context(), []string{"missing"}, []client.CacheOp{}
		for i := range 150 {
			key := fmt.Sprint("k", i)
			keys, deletes = append(keys, key), append(deletes, client.OpDelete(key))
			must(t, c.Put(ctx, key, []byte(key), 0))
		}
		must(t, c.Put(ctx, "large", make([]byte, wire.MaxTransactionBytes+1), 0))
		if _, err := c.Transact(ctx, deletes...); !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("a transaction on two shards: %v", err)
		}
		entries, err := c.GetMany(ctx, append(keys, "large")...)
		must(t, err)
		printed(t, "false k149 1048577")(entries[0].Exists, string(entries[150].Value), len(entries[151].Value))
		seen := map[string]bool{}
		for e, err := range c.Scan(ctx, "k", client.ScanOptions{}) {
			printed(t, "<nil> false "+e.Key)(err, seen[e.Key], string(e.Value))
			seen[e.Key] = true
		}
		printed(t, "150")(len(seen))
	})
}

func TestRateLimiterAllowsExactlyItsLimitInEachWindow(t *testing.T) {
	withCache(t, 1, func(t *testing.T, _ *testServer, c *client.Cache) {
		limiter := c.RateLimiter(10, time.Minute)
		for range 2 {
			var allowed atomic.Int32
			var callers sync.WaitGroup
			for range 50 {
				callers.Go(func() {
					if d, _ := limiter.AllowN(t.Context(), "k", 3); d.Allowed {
						allowed.Add(1)
					}
				})
			}
			callers.Wait()
			d, err := limiter.Allow(t.Context(), "k")
			printed(t, "3 true 0 <nil>")(allowed.Load(), d.Allowed, d.Remaining, err)
			time.Sleep(d.ResetAfter)
		}
	})
}

func TestLockIsRenewedUntilItIsLostAndThenReleasesNoOther(t *testing.T) {
	withCache(t, 1, func(t *testing.T, s *testServer, c *client.Cache) {
		ctx, o := t.Context(), client.LockOptions{Owner: "first worker", TTL: 4 * time.Second}
		first, err := c.Lock(ctx, "k", o)
		must(t, err)
		must(t, c.Expire(ctx, "k", o.TTL)) // changes the version, like a renewal with an unknown outcome
		time.Sleep(3 * o.TTL)
		printed(t, "<nil> felix: the lock is held")(c.TryLock(ctx, "k", o))
		printed(t, "first worker <nil>")(c.LockOwner(ctx, "k"))
		s.Kill()
		killed := time.Now()
		<-first.Context().Done()
		printed(t, "true")(time.Since(killed) < o.TTL)
		var restart sync.WaitGroup
		defer restart.Wait()
		restart.Go(func() {
			time.Sleep(time.Minute) // longer than a request waits
			s.Restart()
		})
		second, err := c.Lock(ctx, "k", o)
		must(t, err)
		printed(t, "true felix: the lock was lost")(second.Token() > first.Token(), first.Unlock(ctx))
		printed(t, "<nil> <nil>")(second.Unlock(second.Context()), second.Unlock(ctx))
		printed(t, " felix: cache miss")(c.LockOwner(ctx, "k"))
	})
}

func TestLostResponsesLeaveNoLockBehind(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f, lose := newFakeServer(t, "a"), map[int]bool{1: true, 5: true} // the first acquisition, and the unlock
		var mu sync.Mutex
		var stored wire.CacheOutcome
		calls := 0
		f.withLock(func() {
			f.onRequest = func(st *fakeStream, m wire.Message) bool {
				call, ok := m.(*fakeCacheCall)
				if !ok {
					return false
				}
				mu.Lock()
				defer mu.Unlock()
				calls++
				stored.Applied = false
				if call.Op == wire.OpPutIfAbsent && !stored.Exists {
					stored = wire.CacheOutcome{Applied: true, Exists: true, Version: uint64(calls), Value: call.Value}
				} else if call.Op == wire.OpDeleteIfVersion && call.Version == stored.Version && !lose[calls] {
					stored = wire.CacheOutcome{Applied: true}
				}
				if lose[calls] {
					st.send(&wire.Error{Failure: wire.Failure{Code: "leadership_lost", Retry: "outcome_unknown"}})
				} else {
					st.send(&wire.CacheResult{CacheOutcome: stored})
				}
				return true
			}
		})
		ctx, c := testContext(t), f.connect().Cache("c")
		l, err := c.Lock(ctx, "k", client.LockOptions{})
		must(t, err)
		must(t, l.Unlock(ctx))
		printed(t, " felix: cache miss")(c.LockOwner(ctx, "k"))
	})
}
