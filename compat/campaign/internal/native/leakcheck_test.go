package native

import (
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

func TestLeakCheck(t *testing.T) {
	begin := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	phase := func(change func(i int, s *usageSample)) []usageSample {
		out := make([]usageSample, 30)
		for i := range out {
			out[i] = usageSample{
				Usage: campaign.Usage{Resident: 60 << 20, Heap: 20 << 20, Goroutines: 100, Descriptors: 30},
				at:    begin.Add(time.Duration(i) * 2 * time.Second), acked: int64(i * 200),
			}
			if change != nil {
				change(i, &out[i])
			}
		}
		return out
	}
	for _, c := range []struct {
		name   string
		phases [][]usageSample
		want   string
	}{
		{"flat", [][]usageSample{phase(nil), phase(nil)}, ""},
		{"leak", [][]usageSample{phase(func(i int, s *usageSample) { s.Goroutines += float64(5 * i) })}, "goroutines"},
		{
			"later-phase",
			[][]usageSample{phase(nil), phase(func(_ int, s *usageSample) { s.Resident *= 2 })},
			"the last third of phase 1",
		},
		{
			"idle",
			[][]usageSample{phase(func(i int, s *usageSample) { s.acked = int64(i * 20) })},
			"acknowledgements per second",
		},
		{"short", [][]usageSample{phase(nil)[:6]}, "inconclusive"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := strings.Join(measurements{phases: c.phases, rate: 100}.problems(), "; ")
			if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
				t.Errorf("problems %q, want %q", got, c.want)
			}
		})
	}
}
