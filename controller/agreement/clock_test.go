package agreement

import (
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
)

func TestClusterClockIgnoresOneWrongClock(t *testing.T) {
	for _, step := range []time.Duration{30 * 24 * time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var offset time.Duration
			c := Clock{Wall: func() time.Time { return time.Now().Add(offset) }}
			reading := func(d time.Duration) Reading { return Reading{time.Now().Add(d), time.Now()} }
			check := func(when string, reported bool) {
				t.Helper()
				time.Sleep(time.Minute)
				if !c.Now().Equal(time.Now()) || (c.problem() != "") != reported {
					t.Errorf("%s: off by %v, problem %q", when, time.Until(c.Now()), c.problem())
				}
			}
			c.Update([]Reading{reading(0), reading(step)})
			check("another clock is wrong", false)
			c.Update([]Reading{reading(step)})
			check("the only other clock is wrong", false)
			offset = step
			check("the clock stepped between comparisons", true)
			c.Update([]Reading{reading(0)})
			check("one other clock disagrees", true)
			c.anchor.Store(nil)
			c.Update([]Reading{reading(0), reading(0)})
			check("the node started with a wrong clock", true)

			c.Update([]Reading{reading(step), reading(step)})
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
