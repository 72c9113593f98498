package agreement

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
)

// reading returns a reading of another node's clock that is ahead by offset.
func reading(offset time.Duration) Reading {
	return Reading{Node: "other", Wall: time.Now().Add(offset), At: time.Now()}
}

func wantBounds(t *testing.T, c *Clock, earliest, latest time.Duration, problem string) {
	t.Helper()
	if time.Until(c.Now()) != earliest || time.Until(c.Latest()) != latest {
		t.Errorf("got %v to %v, want %v to %v", time.Until(c.Now()), time.Until(c.Latest()), earliest, latest)
	}
	if got := c.problem(); !strings.Contains(got, problem) || (got == "") != (problem == "") {
		t.Errorf("got the problem %q, want %q", got, problem)
	}
}

func TestUnconfirmedClockSpansAllReadings(t *testing.T) {
	for _, wrong := range []time.Duration{time.Hour, -time.Hour} {
		for _, nodes := range []int{2, 3, 5} {
			for own, other := range map[time.Duration]time.Duration{wrong: 0, 0: wrong} {
				synctest.Test(t, func(t *testing.T) {
					c := &Clock{Wall: func() time.Time { return time.Now().Add(own) }}
					if c.Update(nil, nodes); c.estimate.Load() != nil {
						t.Error("a node confirmed its own clock")
					}
					c.Update(nil, 1) // this must not break the tie after the cluster has grown
					for range 2 {
						c.Update([]Reading{reading(other)}, nodes)
						wantBounds(t, c, min(wrong, 0), max(wrong, 0), "1h0m0s ahead of that of")
					}
					c.Update(nil, nodes)
					wantBounds(t, c, min(wrong, 0), max(wrong, 0), "other")
					own = 0
					c.Update([]Reading{reading(0), reading(0)}[:min(nodes-1, 2)], nodes)
					wantBounds(t, c, 0, 0, "")
				})
			}
		}
	}
}

func TestNetworkDelayMakesNothingExpireEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Clock{Wall: func() time.Time { return time.Now().Add(time.Hour) }}
		sent := time.Now()
		time.Sleep(30 * time.Millisecond)
		value := time.Now().UnixMilli()
		time.Sleep(10 * time.Millisecond)
		c.Update([]Reading{received("a", value, sent), received("b", value, sent)}, 3)
		wantBounds(t, c, -10*time.Millisecond, 31*time.Millisecond, "differs from the cluster's")
	})
}

func TestNodeThatRestartsAloneContinuesFromItsPreviousRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Clock{Wall: func() time.Time { return time.Now().Add(time.Hour) }}
		c.Resume(time.Now().Add(-time.Minute))
		time.Sleep(time.Minute)
		c.Update(nil, 3)
		wantBounds(t, c, -time.Minute, time.Hour, "no other node has confirmed")
		c.Update(nil, 1)
		wantBounds(t, c, time.Hour, time.Hour, "")
	})
}

func TestClusterClockIgnoresOneWrongClock(t *testing.T) {
	for _, step := range []time.Duration{30 * 24 * time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var offset time.Duration
			c := Clock{Wall: func() time.Time { return time.Now().Add(offset) }}
			check := func(when string, reported bool) {
				t.Helper()
				time.Sleep(time.Minute)
				if !c.Now().Equal(time.Now()) || !c.Latest().Equal(time.Now()) || (c.problem() != "") != reported {
					t.Errorf("%s: off by %v, problem %q", when, time.Until(c.Now()), c.problem())
				}
			}
			c.Update([]Reading{reading(0), reading(step)}, 3)
			check("another clock is wrong", false)
			c.Update([]Reading{reading(step)}, 3)
			check("the only other clock is wrong", false)
			offset = step
			check("the clock stepped between comparisons", true)
			c.Update([]Reading{reading(0)}, 3)
			check("one other clock disagrees", true)
			c.estimate.Store(nil)
			c.Update([]Reading{reading(0), reading(0)}, 3)
			check("the node started with a wrong clock", true)

			c.Update([]Reading{reading(step), reading(step)}, 3)
			if !c.Now().Equal(c.Wall()) || c.problem() != "" {
				t.Error("a step of all clocks was not accepted")
			}
		})
	}
}

func TestEveryNodeServesTheSameNumberOfClockReadings(t *testing.T) {
	all, readers := map[ids.NodeID]string{}, map[ids.NodeID]int{}
	for i := range 100 {
		all[ids.NodeID(fmt.Sprint("node-", i))] = ""
	}
	for self := range all {
		others := maps.Clone(all)
		delete(others, self)
		for _, witness := range chooseWitnesses(self, others) {
			readers[witness.ID]++
		}
	}
	for id := range all {
		if readers[id] != maxClockWitnesses {
			t.Errorf("%d nodes read the clock of %s, want %d", readers[id], id, maxClockWitnesses)
		}
	}
}
