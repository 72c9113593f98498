package cluster

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

func TestSoakFailsOnSteadyGrowthButNotOnWarmUpOrCycles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h usageHistory
		for minute := range 80 {
			values := map[string]float64{}
			for _, r := range resources {
				values[r.name] = float64(100*min(minute, 15)+300*(minute%3)) * r.unit
			}
			values["goroutines"] = float64(300 + 2*minute)
			delete(values, "objects")
			h.add("node-1", values)
			time.Sleep(time.Minute)
		}
		problems := strings.Split(fmt.Sprint(h.checkGrowth()), "\n")
		if len(problems) != 2 || !strings.Contains(problems[0], "goroutines grew") || problems[1] != "objects was not measured" {
			t.Errorf("got %q", problems)
		}
	})
}

func TestSoakEditsMatchTheSource(t *testing.T) {
	if _, err := campaign.WriteOverlay(t.TempDir(), soakEdits...); err != nil {
		t.Error(err)
	}
}
