package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"github.com/felixlog/felix/compat/harness"
)

const pressureInterval = 250 * time.Millisecond

// pressureSample holds two cumulative times in seconds. The ratio of their increases is the pressure of a period.
type pressureSample struct {
	at          time.Time
	part, whole float64
	// isUsage means that the kernel has no pressure stall information, so part is the time in which CPUs were busy.
	// Otherwise it is the time in which some task waited for a CPU.
	isUsage bool
}

// readPressure reads pressure/cpu, or else stat, from the proc file system at root.
func readPressure(root string, now time.Time) (pressureSample, error) {
	proc, err := procfs.NewFS(root)
	if err != nil {
		return pressureSample{}, err
	}
	if psi, err := proc.PSIStatsForResource("cpu"); err == nil && psi.Some != nil {
		return pressureSample{at: now, part: float64(psi.Some.Total) / 1e6, whole: float64(now.UnixMicro()) / 1e6}, nil
	}
	stat, err := proc.Stat()
	cpu := stat.CPUTotal
	busy := cpu.User + cpu.Nice + cpu.System + cpu.IRQ + cpu.SoftIRQ + cpu.Steal
	return pressureSample{at: now, part: busy, whole: busy + cpu.Idle + cpu.Iowait, isUsage: true}, err
}

// pressureHistory holds the machine's CPU pressure during a run. The zero value is ready and safe for concurrent use.
type pressureHistory struct {
	mu      sync.Mutex
	samples []pressureSample
}

// watch takes samples until ctx ends.
func (h *pressureHistory) watch(ctx context.Context) {
	for harness.Sleep(ctx, pressureInterval) == nil {
		if sample, err := readPressure(procfs.DefaultMountPoint, time.Now()); err == nil {
			h.mu.Lock()
			h.samples = append(h.samples, sample)
			h.mu.Unlock()
		}
	}
}

// describe returns the mean pressure between the samples that enclose a period. If the period has only just ended, the
// latest sample is its end.
func (h *pressureHistory) describe(start, end time.Time) string {
	const unknown = "CPU pressure unknown"
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.samples) < 2 {
		return unknown
	}
	firstFrom := func(t time.Time) int {
		i, _ := slices.BinarySearchFunc(h.samples, t, func(s pressureSample, t time.Time) int { return s.at.Compare(t) })
		return min(max(i, 1), len(h.samples)-1)
	}
	first, last := h.samples[firstFrom(start)-1], h.samples[firstFrom(end)]
	if last.whole <= first.whole {
		return unknown
	}
	name := "pressure"
	if last.isUsage {
		name = "usage"
	}
	return fmt.Sprintf("CPU %s %.0f %%", name, 100*(last.part-first.part)/(last.whole-first.whole))
}
