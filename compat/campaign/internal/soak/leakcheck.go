package soak

import (
	"fmt"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

const (
	// phaseCount is the number of phases in a run. The server restarts between phases.
	phaseCount = 3
	// warmUp is excluded from each phase's samples while caches fill and retention starts. Short phases use less.
	warmUp = 100 * time.Second
	// minRateFraction is the fraction of the target produce rate required for samples to be comparable. Producers do
	// not catch up after a delay.
	minRateFraction = 0.5
	// minSamples is the number of samples required in each third of a phase.
	minSamples = 5
)

// usageSample is the server's resource usage and the acknowledgement count at one time.
type usageSample struct {
	campaign.Usage
	at   time.Time
	acks int64 // cumulative
}

// growthLimit limits the growth of one resource. A later median may be at most factor times an earlier one, plus
// slack.
type growthLimit struct {
	name   string
	unit   float64 // divisor for display
	of     func(usageSample) float64
	factor float64
	slack  float64
}

var growthLimits = []growthLimit{
	{"resident MiB", 1 << 20, func(s usageSample) float64 { return s.Resident }, 1.15, 16 << 20},
	{"heap MiB", 1 << 20, func(s usageSample) float64 { return s.Heap }, 1.15, 12 << 20},
	{"goroutines", 1, func(s usageSample) float64 { return s.Goroutines }, 1.1, 25},
	{"descriptors", 1, func(s usageSample) float64 { return s.Descriptors }, 1.1, 25},
}

// allowed returns the highest acceptable median, given an earlier one.
func (q growthLimit) allowed(before float64) float64 { return q.factor*before + q.slack }

// phaseStats holds the measurements of one phase, the period between two server restarts.
type phaseStats struct {
	samples []usageSample
	members map[string]int // sessions of group members that got records, by client
	trips   map[string]int // round trips, by client
}

// thirds returns the samples from the first and last third of the sampled period.
func (l phaseStats) thirds() (first, last []usageSample) {
	if len(l.samples) == 0 {
		return nil, nil
	}
	begin, end := l.samples[0].at, l.samples[len(l.samples)-1].at
	third := end.Sub(begin) / 3
	for _, s := range l.samples {
		switch {
		case s.at.Before(begin.Add(third)):
			first = append(first, s)
		case s.at.After(end.Add(-third)):
			last = append(last, s)
		}
	}
	return first, last
}

// medianOf returns the median of one resource over samples.
func medianOf(samples []usageSample, of func(usageSample) float64) float64 {
	values := make([]float64, len(samples))
	for i, s := range samples {
		values[i] = of(s)
	}
	return campaign.Median(values)
}

// ackRate returns the acknowledgements per second between the first and last sample.
func ackRate(samples []usageSample) float64 {
	a, b := samples[0], samples[len(samples)-1]
	seconds := b.at.Sub(a.at).Seconds()
	if seconds <= 0 {
		return 0
	}
	return float64(b.acks-a.acks) / seconds
}

// measurements holds the statistics of all phases and the activity expected in each.
type measurements struct {
	phases      []phaseStats
	rate        float64  // expected acknowledgements per second
	members     []string // clients that have members in groups
	tripClients []string // clients that make round trips
}

// problems lists inactive clients, and resources that grew too much within a phase or since the first phase.
func (r measurements) problems() []string {
	var out []string
	if len(r.phases) != phaseCount {
		out = append(out, fmt.Sprintf("%d phases completed, want %d", len(r.phases), phaseCount))
	}
	var before []usageSample // last third of the first phase
	for i, l := range r.phases {
		where := fmt.Sprintf("phase %d", i+1)
		first, last := l.thirds()
		if len(first) < minSamples || len(last) < minSamples {
			out = append(out, fmt.Sprintf("%s: inconclusive: only %d and %d samples in its first and last third",
				where, len(first), len(last)))
			continue
		}
		for _, name := range r.members {
			if l.members[name] == 0 {
				out = append(out, fmt.Sprintf("%s: no member of %s got a record", where, name))
			}
		}
		for _, name := range r.tripClients {
			if l.trips[name] == 0 {
				out = append(out, fmt.Sprintf("%s: %s made no round trip", where, name))
			}
		}
		for j, third := range [][]usageSample{first, last} {
			if got := ackRate(third); got < minRateFraction*r.rate {
				out = append(out,
					fmt.Sprintf("%s, third %d: %.0f acknowledgements a second of %.0f: not comparable", where, 2*j+1,
						got, r.rate))
			}
		}
		out = append(out, checkGrowth(where, first, last)...)
		if before == nil {
			before = last
		} else {
			out = append(out, checkGrowth(where+" after phase 1", before, last)...)
		}
	}
	return out
}

// checkGrowth lists the resources whose median grew beyond their limit between two sets of samples.
func checkGrowth(where string, before, after []usageSample) []string {
	var out []string
	for _, q := range growthLimits {
		was, is := medianOf(before, q.of), medianOf(after, q.of)
		if bound := q.allowed(was); is > bound {
			out = append(out, fmt.Sprintf("%s: %s went from %.1f to %.1f, at most %.1f is allowed", where, q.name,
				was/q.unit, is/q.unit, bound/q.unit))
		}
	}
	return out
}

// String formats the medians of the first and last third of each phase for the ledger.
func (r measurements) String() string {
	var parts []string
	for _, q := range growthLimits {
		var phases []string
		for _, l := range r.phases {
			first, last := l.thirds()
			phases = append(phases, fmt.Sprintf("%.0f/%.0f", medianOf(first, q.of)/q.unit, medianOf(last, q.of)/q.unit))
		}
		parts = append(parts, q.name+" "+strings.Join(phases, " "))
	}
	return "medians of the first/last third of each phase: " + strings.Join(parts, ", ")
}
