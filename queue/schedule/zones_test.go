package schedule_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/felixlog/felix/queue/schedule"
)

func TestDailyTickFollowsNewRulesOfItsZoneOnce(t *testing.T) {
	for name, c := range map[string]struct {
		shift      time.Duration
		afterWrite bool // the old leader has written the tick, but not its progress
		want       string
	}{
		"later":            {-time.Hour, false, "a@13h0m0s a@37h0m0s"},
		"earlier":          {time.Hour, false, "a@11h0m0s a@35h0m0s"},
		"already past":     {13 * time.Hour, false, "a@-1h0m0s+1h0m1s a@23h0m0s a@47h0m0s"},
		"during the write": {-time.Hour, true, "a@12h0m0s a@37h0m0s"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(h *harness) {
				zone := fmt.Sprintf("Test/Z%d", len(name))
				schedule.SetZone(zone, 0)
				h.put("a", schedule.Timing{Cron: "0 12 * * *", TimeZone: zone})
				end := 48 * time.Hour
				if c.afterWrite {
					h.advance(12 * time.Hour)
					end -= 12 * time.Hour
				}
				h.stop()
				if c.afterWrite {
					h.state = h.prefix(h.state, h.stateBatches[0])
				}
				schedule.SetZone(zone, c.shift)
				h.restartAfter(time.Second)
				h.advance(end)
				h.wantTicks(c.want)
			})
		})
	}
}
