package connlimit

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
)

type fixture struct {
	t       *testing.T
	limiter *Limiter
	evicted []string
}

func (f *fixture) acquire(ip string, want error) *Slot {
	f.t.Helper()
	s, err := f.limiter.Acquire(IP(&net.TCPAddr{IP: net.ParseIP(ip)}), 10, func() { f.evicted = append(f.evicted, ip) })
	if !errors.Is(err, want) {
		f.t.Fatalf("Acquire(%s) = %v, want %v", ip, err, want)
	}
	return s
}

func (f *fixture) wantEvicted(ips ...string) {
	f.t.Helper()
	if !slices.Equal(f.evicted, ips) {
		f.t.Errorf("evicted %v, want %v", f.evicted, ips)
	}
	f.evicted = nil
}

func run(t *testing.T, opts Options, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) { test(&fixture{t: t, limiter: New(opts)}) })
}

func TestLimitsApplyPerIPAndInTotal(t *testing.T) {
	run(t, Options{Max: 3, MaxPerIP: 1, ExemptLoopback: true}, func(f *fixture) {
		first := f.acquire("192.0.2.1", nil)
		f.acquire("::ffff:192.0.2.1", ErrPerIPLimit)
		f.acquire("127.0.0.1", nil)
		f.acquire("127.0.0.1", nil)
		f.acquire("127.0.0.1", ErrTotalLimit)
		first.Release()
		first.Release()
		f.acquire("192.0.2.1", nil)
		f.acquire("127.0.0.1", ErrTotalLimit)
		f.wantEvicted()
	})
}

func TestFloodEvictsOnlyItsOwnConnections(t *testing.T) {
	run(t, Options{Max: 5}, func(f *fixture) {
		const flood = "192.0.2.1"
		for range 5 {
			f.acquire(flood, nil)
		}
		f.acquire("198.51.100.1", nil) // and it is slow to authenticate
		f.wantEvicted(flood)
		f.acquire(flood, ErrTotalLimit)
		for range 10 {
			time.Sleep(gracePeriod)
			f.acquire(flood, nil)
			f.wantEvicted(flood)
		}
	})
}

func TestFloodFromOneIPv6NetworkCountsAsOneAddress(t *testing.T) {
	run(t, Options{Max: 5}, func(f *fixture) {
		for i := range 5 {
			f.acquire(fmt.Sprint("2001:db8::", i+1), nil)
		}
		f.acquire("2001:db8:1::1", nil)
		f.wantEvicted("2001:db8::1")
	})
}

func TestBurstOfClientsDoesNotEvictThoseThatAreAuthenticating(t *testing.T) {
	run(t, Options{Max: 2}, func(f *fixture) {
		f.acquire("192.0.2.1", nil)
		f.acquire("192.0.2.1", nil)
		f.acquire("192.0.2.2", ErrTotalLimit)
	})
}

func TestAuthenticatedConnectionsAreNeverEvicted(t *testing.T) {
	run(t, Options{Max: 2, MaxPerIP: 2}, func(f *fixture) {
		f.acquire("192.0.2.1", nil).MarkAuthenticated(budget.Owner{})
		silent := f.acquire("192.0.2.1", nil)
		time.Sleep(gracePeriod)
		f.acquire("192.0.2.1", nil).MarkAuthenticated(budget.Owner{})
		f.wantEvicted("192.0.2.1")
		silent.MarkAuthenticated(budget.Owner{}) // too late
		silent.Release()
		time.Sleep(gracePeriod)
		f.acquire("192.0.2.1", ErrPerIPLimit)
		f.acquire("192.0.2.2", ErrTotalLimit)
	})
}

func TestUnauthenticatedConnectionsLeaveHalfOfTheMemory(t *testing.T) {
	memory := budget.New(100)
	run(t, Options{Max: 100, Memory: memory}, func(f *fixture) {
		var slots []*Slot
		for range 5 {
			slots = append(slots, f.acquire("192.0.2.1", nil))
		}
		f.acquire("192.0.2.1", ErrTotalLimit)
		slots = append(slots, f.acquire("192.0.2.2", nil))
		f.wantEvicted("192.0.2.1")
		for _, s := range slots {
			s.Release()
		}
		if memory.Used() != 0 || f.limiter.Open() != 0 || f.limiter.Unauthenticated() != 0 {
			t.Errorf("%d bytes and %d connections remain", memory.Used(), f.limiter.Open())
		}
	})
}

func TestConnectionsBeyondAUsersShareYieldToOtherUsers(t *testing.T) {
	run(t, Options{Max: 40}, func(f *fixture) {
		const shared = "192.0.2.1"
		for range 40 {
			f.acquire(shared, nil).MarkAuthenticated(budget.Owner{Tenant: "a", User: "heavy"})
		}
		if n := f.limiter.Unauthenticated(); n != 30 {
			t.Errorf("%d connections can be evicted, want all but a quarter", n)
		}
		time.Sleep(gracePeriod)
		f.acquire(shared, nil).MarkAuthenticated(budget.Owner{Tenant: "a", User: "light"})
		f.wantEvicted(shared)
		if n := f.limiter.Unauthenticated(); n != 29 {
			t.Errorf("%d connections can be evicted, want only those of the heavy user", n)
		}
	})
}

func TestConnectionIsProtectedOnceItsOwnerIsBackWithinItsShare(t *testing.T) {
	run(t, Options{Max: 4}, func(f *fixture) {
		var slots []*Slot
		for i := range 3 { // the third is over the tenant's share
			slots = append(slots, f.acquire("192.0.2.1", nil))
			slots[i].MarkAuthenticated(budget.Owner{Tenant: "a"})
		}
		if n := f.limiter.Unauthenticated(); n != 1 {
			t.Errorf("%d connections of a tenant without users can be evicted, want 1", n)
		}
		slots[0].Release()
		time.Sleep(time.Second)
		f.acquire("192.0.2.2", nil)
		f.acquire("192.0.2.3", nil).MarkAuthenticated(budget.Owner{Tenant: "b"})
		time.Sleep(gracePeriod)
		f.acquire("192.0.2.4", nil)
		f.wantEvicted("192.0.2.2")
	})
}

func TestOneUserCannotLockOutAnotherAtTheSameAddress(t *testing.T) {
	run(t, Options{Max: 1000, MaxPerIP: 8}, func(f *fixture) {
		const shared = "192.0.2.1"
		for range 8 {
			f.acquire(shared, nil).MarkAuthenticated(budget.Owner{Tenant: "a", User: "heavy"})
		}
		time.Sleep(gracePeriod)
		f.acquire(shared, nil)
		f.wantEvicted(shared)
	})
}

func TestOtherAddressesCannotEvictAUserThatIsWithinItsTotalShare(t *testing.T) {
	run(t, Options{Max: 16, MaxPerIP: 4}, func(f *fixture) {
		for range 4 {
			f.acquire("192.0.2.1", nil).MarkAuthenticated(budget.Owner{Tenant: "a", User: "light"})
		}
		for i := range 20 {
			time.Sleep(gracePeriod)
			f.acquire(fmt.Sprintf("198.51.100.%d", i), nil)
		}
		if slices.Contains(f.evicted, "192.0.2.1") {
			t.Errorf("evicted %v", f.evicted)
		}
		f.acquire("192.0.2.1", nil) // the user's share of its address still applies
		if last := f.evicted[len(f.evicted)-1]; last != "192.0.2.1" {
			t.Errorf("evicted %v for another client at the user's address", last)
		}
	})
}

func TestConnectionsBeyondAUsersShareHaveNoGracePeriod(t *testing.T) {
	run(t, Options{Max: 8}, func(f *fixture) {
		for range 8 {
			f.acquire("192.0.2.1", nil).MarkAuthenticated(budget.Owner{Tenant: "a", User: "heavy"})
		}
		f.acquire("192.0.2.1", nil)
		f.wantEvicted("192.0.2.1")
	})
}
