package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const replicatedPartitions = 6

// replicatedSpec returns an idempotent acks=all load that writes n bytes of 1 KiB records.
func replicatedSpec(topic string, n int64) load.Spec {
	return load.Spec{
		Kind: load.Produce, Topic: topic, Partitions: replicatedPartitions, RecordBytes: 1024, Acks: -1,
		Idempotent: true, LingerMS: 5, BatchBytes: 256 << 10, Spread: "turn", WarmBytes: 20e6, Bytes: n,
	}
}

// unequalSyncText states the durability of the cluster benchmark.
const unequalSyncText = " Felix syncs every 250 ms, its default, and Kafka does not sync."

func (b *bench) replicatedThroughput(ctx context.Context, all clusters) {
	s := b.newScenario("cluster", "throughput",
		"franz-go, idempotent acks=all, 3 replicas, 6 partitions, 1 KiB records in 256 KiB batches. "+
			"CPU time is the sum of all nodes."+unequalSyncText, throughputColumns...)
	if s == nil {
		return
	}
	c := b.clusterComparison(all, "core-s/GB", b.loadTrials(replicatedSpec("", math.MaxInt64), throughput))
	c.jvmWarmUp = 3 * time.Minute
	b.compare(ctx, s, c)
	s.Compare("felix", "kafka", throughputTargets(2, 0.5)...)
}

func (b *bench) replicatedLatency(ctx context.Context, all clusters) {
	s := b.newScenario("cluster", "latency",
		"franz-go, idempotent acks=all, 3 replicas, 6 partitions, 1 KiB records at 1,000/s, open loop, linger 0."+
			unequalSyncText, latencyColumns...)
	if s == nil {
		return
	}
	c := b.clusterComparison(all, "core-s/Mrec", b.loadTrials(load.Spec{
		Kind: load.Latency, Partitions: replicatedPartitions, RecordBytes: 1024, Acks: -1, Idempotent: true,
		Producers: 1, Consumers: 1, Spread: "each", Rate: 1000,
	}, loadFigures))
	c.family, c.jvmWarmUp = s.ID(), 90*time.Second
	b.compare(ctx, s, c)
	s.Compare("felix", "kafka", report.Lower("p99", "e2e p99 ms", 1.0/3))
}

// loadTrials returns a clusterSetUp whose trials each run spec on a new topic.
func (b *bench) loadTrials(spec load.Spec, figures func(*load.Result) report.Figures) clusterSetUp {
	return clusterTrials(func(ctx context.Context, c *cluster, window time.Duration) (f report.Figures, err error) {
		err = c.withTopic(ctx, spec.Partitions, min(clusterNodes, len(c.Nodes)), func(topic string) error {
			spec.Topic = topic
			res, err := b.loadCluster(ctx, c, timed(spec, window))
			if err == nil {
				f = figures(res)
			}
			return err
		})
		return f, err
	})
}

func (b *bench) pausedFollower(ctx context.Context, all clusters) {
	s := b.newScenario("cluster", "paused-follower",
		"The throughput workload writes 2 GiB while a follower is paused and out of sync. "+
			"The follower then catches up beside a 20 MB/s producer.", "catch-up MB/s", "healthy MB/s", "degraded MB/s")
	if s == nil {
		return
	}
	run := func(ctx context.Context, c *cluster, _ time.Duration) (report.Figures, error) {
		f := report.Figures{}
		return f, c.withTopic(ctx, replicatedPartitions, clusterNodes-1, func(topic string) error {
			return b.pausedFollowerTrial(ctx, c, topic, f)
		})
	}
	c := b.clusterComparison(all, "healthy MB/s", clusterTrials(run))
	c.reuseWarmUp = true
	b.compare(ctx, s, c)
	s.AtLeast("degraded rate relative to healthy",
		s.Median("felix", "degraded MB/s")/s.Median("felix", "healthy MB/s"), 0.9)
	s.Compare("felix", "kafka", report.Higher("catch-up rate", "catch-up MB/s", 1))
}

// pausedFollowerTrial adds its results to f. The last node must lead no partition of topic.
func (b *bench) pausedFollowerTrial(ctx context.Context, c *cluster, topic string, f report.Figures) error {
	measure := func(column string, n int64) error {
		res, err := b.loadCluster(ctx, c, replicatedSpec(topic, n))
		if err == nil {
			f[column] = throughput(res)["MB/s"]
		}
		return err
	}
	if err := measure("healthy MB/s", 400e6); err != nil {
		return err
	}
	backlog := pick[int64](b, 512<<20, 2<<30)
	err := c.whilePaused(c.Nodes[clusterNodes-1], func() error {
		return errors.Join(measure("degraded MB/s", backlog), c.awaitInSync(ctx, topic, clusterNodes-1))
	})
	if err != nil {
		return err
	}
	resumed := time.Now()
	p := pacedProducer{topic: topic, partitions: replicatedPartitions, recordsPerTick: 200}
	_, err = p.runDuring(ctx, c, func() error {
		// The resumed node briefly serves its old metadata, in which it is still in sync.
		err := errors.Join(harness.Sleep(ctx, time.Second), c.awaitInSync(ctx, topic, clusterNodes))
		f["catch-up MB/s"] = float64(backlog) / 1e6 / time.Since(resumed).Seconds()
		return err
	})
	return err
}

// coldCatchUp measures how much a follower that catches up from disk delays the other shards of the same nodes.
func (b *bench) coldCatchUp(ctx context.Context, all clusters) {
	const during, alone = "p99 ms", "p99 alone ms"
	backlog := pick[int64](b, 256<<20, 2<<30)
	s := b.newScenario("cluster", "cold-catch-up", fmt.Sprintf("Produce latency of 1,000 records/s on 6 partitions, "+
		"alone and while a follower copies %d MiB of 6 other partitions that are not in the page cache. The other two "+
		"nodes lead all of them.", backlog>>20), during, alone, "catch-up MB/s")
	run := func(ctx context.Context, c *cluster, window time.Duration) (report.Figures, error) {
		f := report.Figures{}
		return f, c.withTopic(ctx, replicatedPartitions, clusterNodes-1, func(live string) error {
			p99 := func(column string, wait func() error) error {
				p := pacedProducer{topic: live, partitions: replicatedPartitions, recordsPerTick: 10, latencies: &hist.Hist{}}
				_, err := p.runDuring(ctx, c, wait)
				f[column] = p.latencies.Quantile(0.99).Seconds() * 1000
				return err
			}
			if err := p99(alone, func() error { return harness.Sleep(ctx, window) }); err != nil {
				return err
			}
			return c.withTopic(ctx, replicatedPartitions, clusterNodes-1, func(cold string) error {
				if err := b.writeColdBacklog(ctx, c, cold, backlog); err != nil {
					return err
				}
				return p99(during, func() error {
					start := time.Now()
					// The resumed node briefly serves its old metadata, in which it is still in sync.
					err := errors.Join(harness.Sleep(ctx, time.Second), c.awaitInSync(ctx, cold, clusterNodes))
					f["catch-up MB/s"] = float64(backlog) / 1e6 / time.Since(start).Seconds()
					return err
				})
			})
		})
	}
	c := b.clusterComparison(all, "", clusterTrials(run))
	c.variants = []variant{felixVariant}
	b.compare(ctx, s, c)
	if s != nil && s.Has("felix", during) {
		s.AtMost("p99 relative to no catch-up", s.Median("felix", during)/s.Median("felix", alone), 2)
	}
}

// writeColdBacklog writes n bytes while the last node is paused, and evicts them from the page cache before it resumes.
func (b *bench) writeColdBacklog(ctx context.Context, c *cluster, topic string, n int64) error {
	return c.whilePaused(c.Nodes[clusterNodes-1], func() error {
		_, loadErr := b.loadCluster(ctx, c, replicatedSpec(topic, n))
		err := errors.Join(loadErr, c.awaitInSync(ctx, topic, clusterNodes-1))
		files, _, listErr := disk.List(c.DataDir(), 1<<20)
		resident, evictErr := disk.Evict(files)
		if resident > 0.5 {
			err = errors.Join(err, fmt.Errorf("%.0f%% of the logs stay in the page cache: put -work on a disk", 100*resident))
		}
		return errors.Join(err, listErr, evictErr)
	})
}
