package soak

import (
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// newTestPhase returns 90 samples, one second apart, with constant usage and 100 acknowledgements per second. change,
// if not nil, modifies each sample.
func newTestPhase(change func(i int, s *usageSample)) phaseStats {
	l := phaseStats{members: map[string]int{"a": 3}, trips: map[string]int{"c": 2}}
	for i := range 90 {
		s := usageSample{
			Usage: campaign.Usage{Resident: 100 << 20, Heap: 40 << 20, Goroutines: 200, Descriptors: 150},
			at:    time.Unix(int64(1000+i), 0), acks: int64(100 * i),
		}
		if change != nil {
			change(i, &s)
		}
		l.samples = append(l.samples, s)
	}
	return l
}

func TestLeakCheck(t *testing.T) {
	result := func(changes ...func(i int, s *usageSample)) measurements {
		r := measurements{rate: 100, members: []string{"a"}, tripClients: []string{"c"}}
		for phase := range phaseCount {
			var change func(int, *usageSample)
			if phase < len(changes) {
				change = changes[phase]
			}
			r.phases = append(r.phases, newTestPhase(change))
		}
		return r
	}
	grow := func(from, to float64, set func(*usageSample, float64)) func(int, *usageSample) {
		return func(i int, s *usageSample) { set(s, from+(to-from)*float64(i)/89) }
	}
	const mib = 1 << 20
	resident := func(s *usageSample, v float64) { s.Resident = v * mib }
	for _, tt := range []struct {
		name string
		r    measurements
		want string // part of the first problem; "" for none
	}{
		{"flat", result(), ""},
		{"a little growth", result(grow(100, 130, resident)), ""},
		{
			"memory grows", result(grow(100, 200, resident)),
			"phase 1: resident MiB went from 116.3 to 183.7, at most 149.7 is allowed",
		},
		{
			"heap grows", result(nil, grow(40, 90, func(s *usageSample, v float64) { s.Heap = v * mib })),
			"phase 2: heap MiB went from",
		},
		{
			"goroutines grow", result(nil, nil, grow(200, 300, func(s *usageSample, v float64) { s.Goroutines = v })),
			"phase 3: goroutines went from",
		},
		{
			"descriptors grow", result(grow(150, 300, func(s *usageSample, v float64) { s.Descriptors = v })),
			"phase 1: descriptors went from",
		},
		{"peaks do not count", result(func(i int, s *usageSample) {
			if i%10 == 9 {
				resident(s, 900)
			}
		}), ""},
		{
			"grows from phase to phase", result(nil, nil, func(_ int, s *usageSample) { resident(s, 150) }),
			"phase 3 after phase 1: resident MiB went from 100.0 to 150.0",
		},
		{"shrinks", result(grow(400, 100, resident)), ""},
		{"no load", result(func(_ int, s *usageSample) { s.acks = 5 }), "third 1: 0 acknowledgements a second of 100"},
		{"producers stall", result(func(i int, s *usageSample) { s.acks = int64(100 * min(i, 60)) }), "third 3: "},
		{"a phase is missing", measurements{rate: 100, phases: []phaseStats{newTestPhase(nil)}}, "1 phases completed"},
		{"nothing was sampled", measurements{rate: 100, phases: make([]phaseStats, phaseCount)}, "0 and 0 samples"},
		{"member received no records", func() measurements {
			r := result()
			r.members = append(r.members, "b")
			return r
		}(), "phase 1: no member of b got a record"},
		{"a client made no trip", func() measurements {
			r := result()
			r.phases[1].trips = nil
			return r
		}(), "phase 2: c made no round trip"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := ""
			if problems := tt.r.problems(); len(problems) > 0 {
				got = problems[0]
			}
			if tt.want == "" && got != "" || !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestLedgerSummary(t *testing.T) {
	r := measurements{rate: 100}
	for range phaseCount {
		r.phases = append(r.phases, newTestPhase(nil))
	}
	const want = "medians of the first/last third of each phase: resident MiB 100/100 100/100 100/100, heap MiB 40/40 40/40 40/40, " +
		"goroutines 200/200 200/200 200/200, descriptors 150/150 150/150 150/150"
	if got := r.String(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
