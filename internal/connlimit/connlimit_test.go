package connlimit

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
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

func (f *fixture) authenticate(s *Slot, owner budget.Owner, want error) *Slot {
	f.t.Helper()
	if err := s.MarkAuthenticated(owner); !errors.Is(err, want) {
		f.t.Fatalf("MarkAuthenticated(%v) with %d open = %v, want %v", owner, f.limiter.Open(), err, want)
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
		f.authenticate(f.acquire("192.0.2.1", nil), budget.Owner{}, nil)
		silent := f.acquire("192.0.2.1", nil)
		time.Sleep(gracePeriod)
		f.authenticate(f.acquire("192.0.2.1", nil), budget.Owner{}, nil)
		f.wantEvicted("192.0.2.1")
		f.authenticate(silent, budget.Owner{}, nil) // too late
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

func TestUserBeyondItsShareIsRejectedAndKeepsItsConnections(t *testing.T) {
	for name, opts := range map[string]Options{
		"total":   {Max: 64},
		"address": {Max: 1000, MaxPerIP: 64},
		"memory":  {Max: 1000, Memory: budget.New(640)},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, opts, func(f *fixture) {
				const shared = "192.0.2.1"
				heavy := budget.Owner{Tenant: "a", User: "heavy"}
				var last *Slot
				for range 49 {
					last = f.authenticate(f.acquire(shared, nil), heavy, nil)
				}
				time.Sleep(gracePeriod)
				f.authenticate(f.acquire(shared, nil), heavy, ErrShareFull).Release()
				last.Release()
				f.authenticate(f.acquire(shared, nil), heavy, nil)
				f.authenticate(f.acquire(shared, nil), budget.Owner{Tenant: "a", User: "light"}, nil)
				f.authenticate(f.acquire(shared, nil), budget.Owner{Tenant: "b"}, nil)
				f.wantEvicted()
			})
		})
	}
}

func TestFullShareOfAnAddressNamesItsSetting(t *testing.T) {
	run(t, Options{Max: 1000, MaxPerIP: 64, PerIPSetting: "per_ip"}, func(f *fixture) {
		var err error
		for err == nil {
			err = f.acquire("192.0.2.1", nil).MarkAuthenticated(budget.Owner{Tenant: "a", User: "u"})
		}
		if !strings.HasSuffix(err.Error(), "from this IP address is full: close some, or raise per_ip") {
			t.Errorf("got %v", err)
		}
	})
}
