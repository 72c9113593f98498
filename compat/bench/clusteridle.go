package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

// idleCluster measures the CPU time that timers and the messages between nodes take without any load.
func (b *bench) idleCluster(ctx context.Context) {
	const column = "% of a core"
	run := func(ctx context.Context, d *deployment, window time.Duration, f report.Figures) error {
		before, beforeErr := harness.CPUTime(d.pids...)
		start := time.Now()
		sleepErr := harness.Sleep(ctx, max(window, 10*time.Second)) // the kernel reports CPU time in steps of 10 ms
		after, err := harness.CPUTime(d.pids...)
		f[column] = 100 * float64(after-before) / float64(time.Since(start))
		return errors.Join(beforeErr, sleepErr, err)
	}
	s := b.newScenario("cluster-idle", "cpu", "CPU time of three nodes together, with one empty cache and one idle client.", column)
	b.compare(ctx, s, comparison{variants: []variant{felixVariant}, setUp: b.deploymentTrials(clusterNodes, nil, run), maxTrials: 3})
	if s != nil && s.Has(felixVariant.name, column) {
		s.Notes = append(s.Notes, fmt.Sprintf("%.1f%% of one core in all", s.Median(felixVariant.name, column)))
	}
}
