package groups

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	groupCount    = 10
	slotsPerGroup = 5 // maximum members per group
	// staticSlots is the number of slots, counting from 0, whose members use static membership (KIP-345).
	staticSlots = 2
	// minMembers is the minimum size of a group at the end of a round.
	minMembers = 2
	// churnSpan is the part of a round in which membership changes begin. The server is killed during it.
	churnSpan = 3500 * time.Millisecond
	// emptyGroupChance is the probability, per group and round, that all members leave and rejoin.
	emptyGroupChance = 0.05
)

// churnAction is a membership change applied to one member.
type churnAction string

const (
	churnJoin       churnAction = "join"
	churnLeave      churnAction = "leave"
	churnCrash      churnAction = "crash"
	churnDisconnect churnAction = "cut"  // the member loses its network for longer than the session timeout
	churnReconnect  churnAction = "mend" // the member's network is restored
)

// churnStep schedules a churnAction for one member slot of a group.
type churnStep struct {
	at     time.Duration // since the round began
	group  int
	slot   int
	action churnAction
}

// planChurn returns a round's random membership changes in time order. live marks the occupied slots of each group
// and is updated to the state after the round.
func planChurn(random *rand.Rand, live [][]bool) []churnStep {
	var steps []churnStep
	for g := range live {
		if random.Float64() < emptyGroupChance {
			steps = append(steps, planEmptyGroup(random, g, live[g])...)
			continue
		}
		steps = append(steps, planGroup(random, g, live[g])...)
	}
	slices.SortStableFunc(steps, func(a, b churnStep) int { return cmp.Compare(a.at, b.at) })
	return steps
}

// planEmptyGroup returns steps in which all members of a group leave and later rejoin.
func planEmptyGroup(random *rand.Rand, group int, live []bool) []churnStep {
	leave := time.Duration(random.Int64N(int64(churnSpan / 2)))
	back := leave + 500*time.Millisecond + time.Duration(random.Int64N(int64(churnSpan)))
	var steps []churnStep
	for slot, taken := range live {
		if taken {
			steps = append(steps, churnStep{leave, group, slot, churnLeave}, churnStep{back, group, slot, churnJoin})
		}
	}
	return steps
}

// planGroup returns up to two consecutive changes to individual members of a group.
func planGroup(random *rand.Rand, group int, live []bool) []churnStep {
	const part = churnSpan / 2
	var steps []churnStep
	busy := make([]bool, len(live)) // slots with a pending step
	for i := range random.IntN(3) {
		at := time.Duration(i)*part + time.Duration(random.Int64N(int64(part)))
		slot, kind := random.IntN(len(live)), random.Float64()
		after := time.Duration(random.Int64N(int64(2 * time.Second)))
		add := func(at time.Duration, action churnAction) { steps = append(steps, churnStep{at, group, slot, action}) }
		switch {
		case busy[slot]:
		case !live[slot]:
			add(at, churnJoin)
			live[slot] = true
		case kind < 0.15 && i == 0:
			busy[slot] = true
			add(at, churnDisconnect)
			add(at+sessionTimeout+time.Second+after/2, churnReconnect)
		case kind < 0.4 || countLive(live) <= minMembers:
			// Rejoin within the session timeout, so that a static member keeps its assignment.
			busy[slot] = true
			action := churnCrash
			if random.IntN(2) == 0 {
				action = churnLeave
			}
			add(at, action)
			add(at+after, churnJoin)
		case kind < 0.7:
			add(at, churnLeave)
			live[slot] = false
		default:
			add(at, churnCrash)
			live[slot] = false
		}
	}
	return steps
}

func countLive(live []bool) int {
	n := 0
	for _, taken := range live {
		if taken {
			n++
		}
	}
	return n
}
