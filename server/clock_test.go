package server

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestClusterClockIgnoresOneWrongClock(t *testing.T) {
	for _, step := range []time.Duration{30 * 24 * time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var offset time.Duration
			c := clusterClock{wall: func() time.Time { return time.Now().Add(offset) }}
			reading := func(d time.Duration) clockReading { return clockReading{time.Now().Add(d), time.Now()} }
			check := func(when string, reported bool) {
				t.Helper()
				time.Sleep(time.Minute)
				if !c.Now().Equal(time.Now()) || (c.problem() != "") != reported {
					t.Errorf("%s: off by %v, problem %q", when, time.Until(c.Now()), c.problem())
				}
			}
			c.update([]clockReading{reading(0), reading(step)})
			check("another clock is wrong", false)
			c.update([]clockReading{reading(step)})
			check("the only other clock is wrong", false)
			offset = step
			check("the clock stepped between comparisons", true)
			c.update([]clockReading{reading(0)})
			check("one other clock disagrees", true)
			c.anchor.Store(nil)
			c.update([]clockReading{reading(0), reading(0)})
			check("the node started with a wrong clock", true)

			c.update([]clockReading{reading(step), reading(step)})
			if !c.Now().Equal(c.wall()) || c.problem() != "" {
				t.Error("a step of all clocks was not accepted")
			}
		})
	}
}
