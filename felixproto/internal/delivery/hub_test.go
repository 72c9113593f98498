package delivery

import (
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
