package hostile

import (
	"fmt"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// Pass criteria.
const (
	// The p99 latency with hostile traffic may be maxSlowdown times that with valid traffic, plus noiseFloor, the
	// run-to-run variation on a two-core machine.
	maxSlowdown = 1.1
	noiseFloor  = time.Millisecond
	// memoryOverheadBytes is the RSS allowed above the memory budget. See docs/design/flow-control.md.
	memoryOverheadBytes = memoryBudgetBytes
	// minActionFraction is the fraction of its target rate that background traffic must reach for a phase to count.
	minActionFraction = 0.9
)

// phaseKind is the kind of background traffic during a measurement.
type phaseKind string

// The kinds of phase.
const (
	phaseAlone   phaseKind = "alone"
	phaseValid   phaseKind = "valid"
	phaseHostile phaseKind = "hostile"
)

var phaseKinds = []phaseKind{phaseAlone, phaseValid, phaseHostile}

// phase holds the measurements taken with one kind of background traffic.
type phase struct {
	kind          phaseKind
	records       int
	p50, p99, max time.Duration
	cpu           time.Duration // of the server
	peak          int64         // peak server RSS in bytes
	traffic       trafficReport
	wantActions   int64 // expected number of background actions
}

// quantile returns the q-quantile of sorted, or 0 if it is empty.
func quantile(sorted []time.Duration, q float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	i := int(q * float64(len(sorted)))
	return sorted[min(i, len(sorted)-1)]
}

// measurements holds the phases of all rounds.
type measurements struct {
	phases []phase
	budget int64 // FELIX_MEMORY_BUDGET_BYTES
}

// medianOf returns the median of one measurement over all phases of a kind.
func (r measurements) medianOf(kind phaseKind, of func(phase) time.Duration) time.Duration {
	var values []time.Duration
	for _, p := range r.phases {
		if p.kind == kind {
			values = append(values, of(p))
		}
	}
	return campaign.Median(values)
}

func (r measurements) count(kind phaseKind) int {
	n := 0
	for _, p := range r.phases {
		if p.kind == kind {
			n++
		}
	}
	return n
}

// peak returns the server's highest memory usage in any phase, in bytes.
func (r measurements) peak() int64 {
	peak := int64(0)
	for _, p := range r.phases {
		peak = max(peak, p.peak)
	}
	return peak
}

// maxP99 returns the producer's p99 latency limit under hostile traffic.
func (r measurements) maxP99() time.Duration {
	valid := r.medianOf(phaseValid, func(p phase) time.Duration { return p.p99 })
	return time.Duration(maxSlowdown*float64(valid)) + noiseFloor
}

// problems lists the exceeded limits. Missing records or too little traffic also fail, because any server would then
// pass.
func (r measurements) problems() []string {
	var out []string
	for _, kind := range phaseKinds {
		if n := r.count(kind); n == 0 || n != r.count(phaseAlone) {
			out = append(out, fmt.Sprintf("%d phases %s, %d alone: not comparable", n, kind, r.count(phaseAlone)))
		}
	}
	for i, p := range r.phases {
		where := fmt.Sprintf("phase %d (%s)", i+1, p.kind)
		if p.records == 0 {
			out = append(out, where+": no record was measured")
		}
		if done := p.traffic.total(); float64(done) < minActionFraction*float64(p.wantActions) {
			out = append(out, fmt.Sprintf("%s: the connections took %d of %d actions: not comparable", where, done,
				p.wantActions))
		}
		for _, problem := range p.traffic.Problems {
			out = append(out, where+": "+problem)
		}
	}
	if len(out) == 0 {
		hostile := r.medianOf(phaseHostile, func(p phase) time.Duration { return p.p99 })
		if allowed := r.maxP99(); hostile > allowed {
			out = append(out, fmt.Sprintf("p99 with hostile traffic is %v, at most %v is allowed", hostile, allowed))
		}
	}
	if peak, bound := r.peak(), r.budget+memoryOverheadBytes; peak > bound {
		out = append(out, fmt.Sprintf("peak memory %d MiB, the limit is %d MiB", peak>>20, bound>>20))
	}
	return out
}

// String formats the measurements for the ledger.
func (r measurements) String() string {
	var parts []string
	var hostile trafficReport
	for _, p := range r.phases {
		if p.kind == phaseHostile {
			hostile.add(p.traffic)
		}
	}
	for _, kind := range phaseKinds {
		parts = append(parts, fmt.Sprintf("%s %s/%s/%s", kind,
			ms(r.medianOf(kind, func(p phase) time.Duration { return p.p50 })),
			ms(r.medianOf(kind, func(p phase) time.Duration { return p.p99 })),
			ms(r.medianOf(kind, func(p phase) time.Duration { return p.max }))))
	}
	return fmt.Sprintf("%d rounds, medians of p50/p99/max: %s ms (allowed p99 %s ms); %d hostile actions, %d connections closed by the server; "+
		"peak memory %d MiB of %d + %d", r.count(phaseHostile), strings.Join(parts, ", "), ms(r.maxP99()),
		hostile.total(), hostile.Closed,
		r.peak()>>20, r.budget>>20, memoryOverheadBytes>>20)
}

// ms formats d in milliseconds.
func ms(d time.Duration) string { return fmt.Sprintf("%.2f", float64(d)/float64(time.Millisecond)) }
