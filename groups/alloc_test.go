//go:build !race

package groups

import (
	"testing"
	"time"
)

// Replaying records that overwrite existing offsets does not allocate.
func TestReplayAllocations(t *testing.T) {
	batch := replayBatches(t, 1000, 10)[0]
	r := newReplayer()
	if err := r.applyBatch(batch); err != nil {
		t.Fatal(err)
	}
	if n := testing.AllocsPerRun(20, func() {
		if err := r.applyBatch(batch); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("%v allocations for a batch of known offsets", n)
	}
}

func TestHeartbeatsDoNotAllocateOrAddWakeups(t *testing.T) {
	g := newStableGroup(t, 1000)
	now := scriptStart
	if n := testing.AllocsPerRun(100, func() {
		now = now.Add(time.Millisecond)
		if err := g.heartbeat(now, "m-0500", "", g.generation); err != nil {
			t.Fatal(err)
		}
	}); n > 0 {
		t.Errorf("%v allocations per heartbeat, want 0", n)
	}
	// With a heartbeat every second, the group should still need only one wakeup per 10-second session.
	wakeups := 0
	for range 3600 {
		now = now.Add(time.Second)
		for id := range g.byID {
			if err := g.heartbeat(now, id, "", g.generation); err != nil {
				t.Fatal(err)
			}
		}
		if at, ok := g.deadline(); ok && !at.After(now) {
			wakeups++
			var fx effects
			g.expire(now, &fx)
		}
	}
	if g.size() != 1000 || wakeups > 3600/9+1 {
		t.Errorf("after an hour: %d members, %d wakeups", g.size(), wakeups)
	}
}
