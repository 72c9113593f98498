package mirror

import (
	"strings"
	"testing"
)

func FuzzQueuePositions(f *testing.F) {
	for _, seed := range []string{"15,-1,0", "", "1,,2", "-2", "9223372036854775808"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, positions string) {
		var g sourceGroup
		g.addQueue("jobs", positions)
		for tp, o := range g.queues {
			if o.Offset < 0 {
				t.Errorf("%v is at %d", tp, o.Offset)
			}
		}
		accounted := len(g.queues) + strings.Count(positions, "-")
		if g.err == nil && accounted <= strings.Count(positions, ",") {
			t.Errorf("a partition of %q was dropped without an error", positions)
		}
	})
}
