package groups

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// TestPlanChurn checks over many plans that each step is valid for its slot, that groups keep minMembers, and that
// live matches the outcome.
func TestPlanChurn(t *testing.T) {
	live := make([][]bool, groupCount)
	for g := range live {
		live[g] = []bool{true, false, true, true, false}
	}
	seen := map[churnAction]int{}
	for round := range 500 {
		there := make([][]bool, groupCount)
		for g := range live {
			there[g] = slices.Clone(live[g])
		}
		cut := map[[2]int]bool{}
		last := time.Duration(0)
		for _, s := range planChurn(rand.New(rand.NewPCG(7, uint64(round))), live) {
			seen[s.action]++
			if s.at < last {
				t.Fatalf("round %d: a step at %v after one at %v", round, s.at, last)
			}
			last = s.at
			at := [2]int{s.group, s.slot}
			if there[s.group][s.slot] == (s.action == churnJoin) {
				t.Fatalf("round %d: invalid step %+v, slot occupied: %v", round, s, there[s.group][s.slot])
			}
			if cut[at] != (s.action == churnReconnect) {
				t.Fatalf("round %d: invalid step %+v, member disconnected: %v", round, s, cut[at])
			}
			switch s.action {
			case churnJoin:
				there[s.group][s.slot] = true
			case churnLeave, churnCrash:
				there[s.group][s.slot] = false
			case churnDisconnect, churnReconnect:
				cut[at] = s.action == churnDisconnect
			}
		}
		for g := range live {
			if !slices.Equal(there[g], live[g]) || countLive(live[g]) < minMembers {
				t.Fatalf("round %d: group %d has slots %v, want %v", round, g, there[g], live[g])
			}
		}
		for at, off := range cut {
			if off {
				t.Fatalf("round %d: member %v never reconnects", round, at)
			}
		}
		if limit := churnSpan + sessionTimeout + 2*time.Second; last > limit {
			t.Fatalf("round %d: the last step is at %v, want at most %v", round, last, limit)
		}
	}
	for _, action := range []churnAction{churnJoin, churnLeave, churnCrash, churnDisconnect, churnReconnect} {
		if seen[action] < 100 {
			t.Errorf("%d steps are %s: too few", seen[action], action)
		}
	}
}

// Resuming an interrupted run relies on the same seed giving the same plan.
func TestPlanChurnIsDeterministic(t *testing.T) {
	plan := func() []churnStep {
		live := [][]bool{{true, true, true, false, false}, {true, false, true, false, true}}
		return planChurn(rand.New(rand.NewPCG(3, 4)), live)
	}
	if a, b := plan(), plan(); !slices.Equal(a, b) {
		t.Errorf("two plans of one seed: %v and %v", a, b)
	}
}
