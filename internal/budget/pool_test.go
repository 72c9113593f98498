package budget

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/stall"
)

func newTestPool() *Pool {
	policy := stall.Policy{Window: time.Second, MinBytes: 10}
	return NewPool(New(100), PoolOptions{TenantPercent: 50, ConnPercent: 25, Stall: policy})
}

// startAcquire calls Acquire on a new goroutine and waits until it returns or blocks. The channel receives its result.
func startAcquire(ctx context.Context, p *Pool, r *Reservation, n int64) chan error {
	result := make(chan error, 1)
	go func() { result <- p.Acquire(ctx, r, n) }()
	synctest.Wait()
	return result
}

func TestGrowingReservationsDoNotDeadlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxReservation = 4 * 40
		p := newTestPool()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var wg sync.WaitGroup
		for i := range 24 {
			wg.Go(func() {
				rng := rand.New(rand.NewPCG(1, uint64(i)))
				r := &Reservation{Owner: Owner{Tenant: strconv.Itoa(i % 3)}, Conn: uint64(i % 9)}
				for range 50 {
					for range 4 {
						if err := p.Acquire(ctx, r, 1+rng.Int64N(40)); err != nil || p.Used() > 100+maxReservation {
							t.Errorf("Acquire = %v with %d bytes in use", err, p.Used())
							return
						}
						time.Sleep(time.Millisecond)
					}
					p.Release(r)
				}
			})
		}
		wg.Wait()
		if p.Used() != 0 || len(p.byTenant)+len(p.byConn) != 0 {
			t.Errorf("leaked %d bytes: %v %v", p.Used(), p.byTenant, p.byConn)
		}
	})
}

func TestFullShareBlocksOnlyItsOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPool()
		for _, step := range []struct {
			tenant  string
			conn    uint64
			granted bool
		}{{"a", 1, true}, {"a", 1, false}, {"a", 2, true}, {"a", 3, false}, {"b", 4, true}} {
			result := startAcquire(t.Context(), p, &Reservation{Owner: Owner{Tenant: step.tenant}, Conn: step.conn}, 25)
			if got := len(result) == 1; got != step.granted {
				t.Errorf("step %+v: granted = %v", step, got)
			}
		}
	})
}

func TestSmallRequestWaitsForLargerOneUntilItIsCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPool()
		p.Resize(&Reservation{Owner: Owner{Tenant: "a"}, Conn: 1}, 90)
		ctx, cancel := context.WithCancel(t.Context())
		large := startAcquire(ctx, p, &Reservation{Owner: Owner{Tenant: "b"}, Conn: 2}, 20)
		small := startAcquire(t.Context(), p, &Reservation{Owner: Owner{Tenant: "c"}, Conn: 3}, 5)
		if p.Waiting() != 2 {
			t.Errorf("%d waiters, want 2", p.Waiting())
		}
		cancel()
		if err := <-large; !errors.Is(err, context.Canceled) || <-small != nil || p.Used() != 95 {
			t.Errorf("canceled Acquire = %v with %d bytes in use, want context.Canceled and 95", err, p.Used())
		}
	})
}

func TestStalledConnectionDoesNotDelayOthersOncePerRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPool()
		revoked := make(chan struct{})
		holder := &Reservation{Conn: 1, OnStall: func() { close(revoked) }}
		holder.Transferring.Store(true)
		p.Resize(holder, 100)
		earlier := startAcquire(t.Context(), p, &Reservation{Conn: 1}, 100)
		other := startAcquire(t.Context(), p, &Reservation{Conn: 2}, 100)
		<-revoked
		p.Release(holder)
		select {
		case <-other:
		case <-earlier:
			t.Error("the stalled connection got the memory again")
		}
	})
}

func TestStalledReservationIsRevokedOnlyUnderPressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPool()
		var revocations atomic.Int32
		holder := &Reservation{OnStall: func() { revocations.Add(1) }}
		holder.Transferring.Store(true)
		p.Resize(holder, 100)
		time.Sleep(time.Minute)
		waiter := startAcquire(t.Context(), p, &Reservation{}, 1)
		for range 10 {
			holder.Progress.Add(10)
			time.Sleep(time.Second / 2)
		}
		if revocations.Load() != 0 {
			t.Fatal("revoked a reservation that had no waiter or was making progress")
		}
		time.Sleep(3 * time.Second)
		if n := revocations.Load(); n != 1 {
			t.Fatalf("OnStall was called %d times, want 1", n)
		}
		p.Release(holder)
		if err := <-waiter; err != nil {
			t.Fatal(err)
		}
	})
}

func TestOneUserCannotHoldItsTenantsPool(t *testing.T) {
	p := NewPool(New(100), PoolOptions{TenantPercent: 75})
	acquire := func(user string, conn uint64) bool {
		return p.TryAcquire(&Reservation{Owner: Owner{Tenant: "t", User: user}, Conn: conn}, 10)
	}
	conns := uint64(0)
	for acquire("heavy", conns) {
		conns++
	}
	if conns != 5 || !acquire("light", 99) {
		t.Errorf("one user got %d reservations, want 5 and one more for another user", conns)
	}
}

func TestUsersWithLongQueuesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(New(1), PoolOptions{Stall: stall.Policy{Window: time.Second, MinBytes: 1}})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		heavy := Owner{Tenant: "t", User: "heavy"}
		first := &Reservation{Owner: heavy}
		startAcquire(ctx, p, first, 1)
		startAcquire(ctx, p, &Reservation{Owner: heavy}, 1)
		light := startAcquire(ctx, p, &Reservation{Owner: Owner{Tenant: "t", User: "light"}}, 1)
		p.Release(first)
		if synctest.Wait(); len(light) == 0 {
			t.Error("the heavy user was served twice in a row")
		}
	})
}

func TestWaitingForOwnShareRevokesOnlyOwnReservations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(New(100), PoolOptions{TenantPercent: 50, Stall: stall.Policy{Window: time.Second, MinBytes: 1}})
		heavy := Owner{Tenant: "t", User: "heavy"}
		var revoked atomic.Bool
		own := &Reservation{Owner: heavy, OnStall: func() { revoked.Store(true) }}
		other := &Reservation{Owner: Owner{Tenant: "t", User: "light"}, OnStall: func() { t.Error("revoked the other user") }}
		for _, r := range []*Reservation{own, other} {
			r.Transferring.Store(true)
			p.Resize(r, 20)
		}
		waiter := startAcquire(t.Context(), p, &Reservation{Owner: heavy}, 10)
		if time.Sleep(time.Minute); !revoked.Load() {
			t.Error("the user's stalled reservation was not revoked")
		}
		p.Release(own)
		<-waiter
	})
}

func TestThrottledReservationIsRevokedOnlyForAnotherClient(t *testing.T) {
	for _, tc := range []struct {
		holder, waiter string
		want           bool
	}{{"ann", "ann", false}, {"ann", "bob", true}, {"", "", true}} {
		synctest.Test(t, func(t *testing.T) {
			p := newTestPool()
			var revoked atomic.Bool
			holder := &Reservation{Owner: Owner{Tenant: "t", User: tc.holder}, OnStall: func() { revoked.Store(true) }}
			holder.Throttled.Store(true)
			p.Resize(holder, 50)
			waiter := startAcquire(t.Context(), p, &Reservation{Owner: Owner{Tenant: "t", User: tc.waiter}, Conn: 1}, 10)
			if time.Sleep(time.Minute); revoked.Load() != tc.want {
				t.Errorf("holder %q and waiter %q: revoked is %v", tc.holder, tc.waiter, revoked.Load())
			}
			p.Release(holder)
			<-waiter
		})
	}
}

func TestThrottledReservationIsRevokedForAUserThatIsQueuedAfterItsOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(New(100), PoolOptions{Stall: stall.Policy{Window: time.Second, MinBytes: 1}})
		ann, bob := Owner{Tenant: "a", User: "ann"}, Owner{Tenant: "b", User: "bob"}
		var revoked atomic.Bool
		throttled, growing := &Reservation{Owner: ann, OnStall: func() { revoked.Store(true) }}, &Reservation{Owner: bob}
		throttled.Throttled.Store(true)
		p.Resize(throttled, 30)
		p.Resize(growing, 48)
		first := startAcquire(t.Context(), p, &Reservation{Owner: ann}, 25)
		second := startAcquire(t.Context(), p, growing, 8)
		if time.Sleep(time.Minute); !revoked.Load() {
			t.Error("the throttled reservation still blocks the other user")
		}
		p.Release(throttled)
		<-first
		<-second
	})
}
