package delivery

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/network/memnet"
)

func TestCloseBeforeJoinLeavesNoHub(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFixture(t, true, 1)
		f.publish(1, 10)
		f.sub.Close()
		f.sub.run()
		if n := f.sub.m.Stats().Hubs; n != 0 {
			t.Errorf("%d hubs remain, want 0", n)
		}
	})
}

func TestWakeDoesNotReviveRetiredHub(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFixture(t, false, 1)
		f.startLive()
		f.sub.Close()
		f.sub.hub.wake(nil)
		if f.shard.removeWaiter() != nil || f.sub.m.Stats().Hubs != 0 {
			t.Error("the retired hub registered itself again")
		}
	})
}

func TestDividedFanOutOffersAFrameOnceAndRemovesClosedSubscriptions(t *testing.T) {
	var all, want []*Subscription
	for i := range 10 * minWritesPerCore {
		s := &Subscription{state: Closed}
		if i%3 > 0 {
			s.state, want = CatchingUp, append(want, s)
		}
		all = append(all, s)
	}
	live := offerToAll(all, &frame{count: 1}, false, 8)
	if !slices.Equal(live, want) || slices.ContainsFunc(live, func(s *Subscription) bool { return s.backlog.records != 1 }) {
		t.Errorf("%d subscriptions remain, want %d with one record each", len(live), len(want))
	}
}
