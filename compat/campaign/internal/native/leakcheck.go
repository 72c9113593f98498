package native

import (
	"fmt"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

const (
	// warmUp is excluded from each phase's samples while caches fill and retention starts. Short phases use less.
	warmUp = 80 * time.Second
	// minRateFraction is the fraction of the target publish rate required for samples to be comparable.
	minRateFraction = 0.5
	// minSamples is the number of samples required in each third of a phase.
	minSamples = 5
)

// usageSample is the server's resource usage and the acknowledgement count at one time.
type usageSample struct {
	campaign.Usage
	at    time.Time
	acked int64
}

// growthLimit limits the growth of one resource. A later median may be at most factor times an earlier one, plus
// slack.
type growthLimit struct {
	name   string
	unit   float64
	of     func(usageSample) float64
	factor float64
	slack  float64
}

var growthLimits = []growthLimit{
	{"resident MiB", 1 << 20, func(s usageSample) float64 { return s.Resident }, 1.15, 16 << 20},
	{"heap MiB", 1 << 20, func(s usageSample) float64 { return s.Heap }, 1.15, 12 << 20},
	{"goroutines", 1, func(s usageSample) float64 { return s.Goroutines }, 1.1, 40},
	{"descriptors", 1, func(s usageSample) float64 { return s.Descriptors }, 1.1, 25},
}

// malformedSockets is how much the sockets of malformed TCP peers vary between samples.
const malformedSockets = 100

// thirds returns the samples from the first and last third of the sampled period.
func thirds(samples []usageSample) (first, last []usageSample) {
	if len(samples) == 0 {
		return nil, nil
	}
	begin, end := samples[0].at, samples[len(samples)-1].at
	third := end.Sub(begin) / 3
	for _, s := range samples {
		switch {
		case s.at.Before(begin.Add(third)):
			first = append(first, s)
		case s.at.After(end.Add(-third)):
			last = append(last, s)
		}
	}
	return first, last
}

// median returns the median of q's resource over samples.
func (q growthLimit) median(samples []usageSample) float64 {
	values := make([]float64, len(samples))
	for i, s := range samples {
		values[i] = q.of(s)
	}
	return campaign.Median(values)
}

// measurements holds the resource usage samples of all phases.
type measurements struct {
	phases [][]usageSample
	rate   float64 // expected acknowledgements per second
	tcp    bool
}

// problems lists the resources that grew too much within a phase or since the first phase.
func (r measurements) problems() []string {
	var out []string
	var before []usageSample // last third of the first phase
	for i, phase := range r.phases {
		first, last := thirds(phase)
		if len(first) < minSamples || len(last) < minSamples {
			out = append(out, fmt.Sprintf("phase %d: inconclusive: only %d and %d samples in its first and last third",
				i+1, len(first), len(last)))
			continue
		}
		for name, third := range map[string][]usageSample{"first": first, "last": last} {
			a, b := third[0], third[len(third)-1]
			if got := float64(b.acked-a.acked) / b.at.Sub(a.at).Seconds(); got < minRateFraction*r.rate {
				out = append(out,
					fmt.Sprintf("phase %d: %.0f acknowledgements per second in its %s third, want about %.0f", i+1,
						got, name, r.rate))
			}
		}
		compare := func(than string, from []usageSample) {
			for _, q := range growthLimits {
				was, is := q.median(from), q.median(last)
				if r.tcp && q.name == "descriptors" {
					q.slack += malformedSockets
				}
				if is > q.factor*was+q.slack {
					out = append(out,
						fmt.Sprintf("phase %d: %s %.0f in its last third, %.0f in %s", i+1, q.name, is/q.unit,
							was/q.unit, than))
				}
			}
		}
		compare("its first third", first)
		if before == nil {
			before = last
		} else {
			compare("the last third of phase 1", before)
		}
	}
	return out
}

// String formats the median usage at the start and end of the run for the ledger.
func (r measurements) String() string {
	if len(r.phases) == 0 {
		return "nothing sampled"
	}
	first, _ := thirds(r.phases[0])
	_, last := thirds(r.phases[len(r.phases)-1])
	var parts []string
	for _, q := range growthLimits {
		parts = append(parts, fmt.Sprintf("%s %.0f -> %.0f", q.name, q.median(first)/q.unit, q.median(last)/q.unit))
	}
	return strings.Join(parts, ", ")
}
