package tour

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestScheduleGuideWorks(t *testing.T) {
	out := run(t, "make run\n"+scriptOf(testutil.ReadFile(t, "../../docs/guides/schedules.md")))
	for _, want := range []string{
		`"name":"nightly","cron":"30 2 * * *","time_zone":"Europe/Berlin","value":"close-day"`,
		`"next_tick":"2040-01-05T09:00:00Z"`, `"name":"report"`,
		`"key":"sweep","value":"sweep","headers":[{"name":"felix-tick"`, `{"deleted":true}`,
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q", want)
		}
	}
}
