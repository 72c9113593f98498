package main

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/procfs"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// measureFelixCluster runs one trial of s on a new Felix cluster. It does nothing if s is nil.
func (b *bench) measureFelixCluster(
	ctx context.Context, s *report.Scenario, run func(context.Context, *cluster) (report.Figures, error),
) {
	c := b.clusterComparison(b.newClusters(clusterNodes, felixVariant), "",
		clusterTrials(func(ctx context.Context, c *cluster, _ time.Duration) (report.Figures, error) { return run(ctx, c) }))
	c.maxTrials = 1
	b.compare(ctx, s, c)
}

// idleCluster measures the cost of replicated shards that receive no requests.
func (b *bench) idleCluster(ctx context.Context) {
	s := b.newScenario("cluster-idle", "10000-shards",
		"10,000 shards with 3 replicas and one record each. CPU and memory are those of the most expensive node.",
		"core %", "RSS MiB", "traffic KB/s", "traffic without shards KB/s")
	b.measureFelixCluster(ctx, s, func(ctx context.Context, c *cluster) (report.Figures, error) {
		empty, err := c.measureIdle(ctx, 3*time.Second)
		for i := 0; i < 10 && err == nil; i++ {
			_, err = c.createNonEmptyTopic(ctx, 1000)
		}
		if err != nil {
			return nil, err
		}
		f, err := c.measureIdle(ctx, pick(b, 5*time.Second, 20*time.Second))
		f["traffic without shards KB/s"] = empty["traffic KB/s"]
		return f, err
	})
	if felix := string(server.Felix); s != nil && s.Has(felix, "core %") {
		s.AtMost("core %", s.Median(felix, "core %"), 5)
		s.AtMost("RSS MiB", s.Median(felix, "RSS MiB"), 200)
		s.AtMost("traffic relative to an empty cluster",
			s.Median(felix, "traffic KB/s")/s.Median(felix, "traffic without shards KB/s"), 1.1)
	}
}

// measureIdle waits for d to let background work finish, and then measures the cluster for d.
func (c *cluster) measureIdle(ctx context.Context, d time.Duration) (report.Figures, error) {
	errs := []error{harness.Sleep(ctx, d)}
	sample := func() (cpu [clusterNodes]time.Duration, loopbackBytes uint64) {
		for i, n := range c.Nodes {
			used, err := harness.CPUTime(n.PID())
			cpu[i], errs = used, append(errs, err)
		}
		fs, fsErr := procfs.NewDefaultFS()
		devices, err := fs.NetDev()
		errs = append(errs, fsErr, err)
		return cpu, devices["lo"].TxBytes
	}
	cpuBefore, bytesBefore := sample()
	errs = append(errs, harness.Sleep(ctx, d))
	cpuAfter, bytesAfter := sample()
	f := report.Figures{"traffic KB/s": float64(bytesAfter-bytesBefore) / 1e3 / d.Seconds()}
	for i, n := range c.Nodes {
		m, err := harness.ReadMemory(n.PID())
		errs = append(errs, err)
		f["RSS MiB"] = max(f["RSS MiB"], float64(m.RSS)/(1<<20))
		f["core %"] = max(f["core %"], 100*(cpuAfter[i]-cpuBefore[i]).Seconds()/d.Seconds())
	}
	return f, errors.Join(errs...)
}
