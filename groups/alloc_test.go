//go:build !race

package groups

import (
	"testing"
	"time"

	"github.com/felixlog/felix/replica/projection"
)

// Replaying records that overwrite existing offsets does not allocate.
func TestReplayAllocations(t *testing.T) {
	allocs := func(records int) float64 {
		term, s := logOf(t, replayBatches(t, records, 10)...).Replica.Term(), newReplayShard()
		return testing.AllocsPerRun(20, func() { wantErr(t, projection.Replay(t.Context(), term, s), nil) })
	}
	if n := allocs(3000) - allocs(1000); n != 0 {
		t.Errorf("%v allocations for two more batches of known offsets", n)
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
