package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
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

// warmUp repeats a trial on each cluster until the server's CPU time per record varies by less than 10% over three
// trials. Kafka runs for at least minKafka. warmUp notes the outcome in s.
func (b *bench) warmUp(
	ctx context.Context, s *report.Scenario, all clusters, minKafka time.Duration, trial clusterTrial,
) error {
	if b.quick {
		return nil
	}
	for _, k := range slices.Sorted(maps.Keys(all)) {
		var least time.Duration
		if k == server.Kafka {
			least = minKafka
		}
		start, spread := time.Now(), math.Inf(1)
		var costs []float64
		for time.Since(start) < least || spread > 0.1 && time.Since(start) < least+time.Minute {
			f, err := trial(ctx, all[k])
			if err != nil {
				return fmt.Errorf("warm up %s: %w", k, err)
			}
			b.logf("warming up %s: %s", k, formatFigures(s.Columns, f))
			if costs = append(costs, f["core-s/Mrec"]); len(costs) >= 3 {
				last := costs[len(costs)-3:]
				spread = slices.Max(last)/slices.Min(last) - 1
			}
		}
		s.Notes = append(s.Notes, fmt.Sprintf(
			"Warm-up of %s: %.0f s; CPU time per record varied by %.0f%% over the last three windows.",
			k, time.Since(start).Seconds(), 100*spread,
		))
	}
	return nil
}

func (b *bench) replicatedThroughput(ctx context.Context, all clusters) error {
	s := b.newScenario("cluster", "throughput",
		"franz-go, idempotent acks=all, 3 replicas, 6 partitions, 1 KiB records in 256 KiB batches. "+
			"CPU time is the sum of all nodes.", throughputColumns...)
	if s == nil {
		return nil
	}
	trial := b.loadTrial(replicatedSpec("", pick[int64](b, 500e6, 1000e6)))
	if err := b.warmUp(ctx, s, all, 3*time.Minute, trial); err != nil {
		return err
	}
	err := b.compareClusters(ctx, s, all, trial)
	if r, ok := ratioToKafka(s, "MB/s"); ok {
		s.AtLeast("rate relative to Kafka", r, 2)
	}
	if r, ok := ratioToKafka(s, "core-s/GB"); ok {
		s.AtMost("server core-s/GB relative to Kafka", r, 0.5)
	}
	return err
}

func (b *bench) replicatedLatency(ctx context.Context, all clusters) error {
	s := b.newScenario("cluster", "latency",
		"franz-go, idempotent acks=all, 3 replicas, 6 partitions, 1 KiB records at 1,000/s, open loop, linger 0.",
		latencyColumns...)
	if s == nil {
		return nil
	}
	trial := b.loadTrial(load.Spec{
		Kind: load.Latency, Partitions: replicatedPartitions, RecordBytes: 1024, Acks: -1, Idempotent: true,
		Producers: 1, Consumers: 1, Spread: "each", Rate: 1000, WarmSeconds: 1, Seconds: pick(b, 3.0, 10.0),
	})
	if err := b.warmUp(ctx, s, all, 90*time.Second, trial); err != nil {
		return err
	}
	err := b.compareClusters(ctx, s, all, trial)
	if r, ok := ratioToKafka(s, "e2e p99 ms"); ok {
		s.AtMost("p99 relative to Kafka", r, 1.0/3)
	}
	return err
}

// loadTrial returns a trial that runs spec on a new topic.
func (b *bench) loadTrial(spec load.Spec) clusterTrial {
	return func(ctx context.Context, c *cluster) (f report.Figures, err error) {
		err = c.withTopic(ctx, spec.Partitions, min(clusterNodes, len(c.Nodes)), func(topic string) error {
			spec.Topic = topic
			res, err := b.loadCluster(ctx, c, spec)
			if err != nil {
				return err
			}
			f = throughput(res)
			quantiles(f, "e2e ", res.EndToEnd)
			quantiles(f, "ack ", res.Ack)
			return nil
		})
		return f, err
	}
}

func (b *bench) pausedFollower(ctx context.Context, all clusters) error {
	s := b.newScenario("cluster", "paused-follower",
		"The throughput workload writes 2 GiB while a follower is paused and out of sync. "+
			"The follower then catches up beside a 20 MB/s producer.", "catch-up MB/s", "healthy MB/s", "degraded MB/s")
	if s == nil {
		return nil
	}
	err := b.compareClusters(ctx, s, all, func(ctx context.Context, c *cluster) (report.Figures, error) {
		f := report.Figures{}
		return f, c.withTopic(ctx, replicatedPartitions, clusterNodes-1, func(topic string) error {
			return b.pausedFollowerTrial(ctx, c, topic, f)
		})
	})
	if felix := string(server.Felix); s.Has(felix, "healthy MB/s") {
		s.AtLeast("degraded rate relative to healthy",
			s.Median(felix, "degraded MB/s")/s.Median(felix, "healthy MB/s"), 0.9)
	}
	if r, ok := ratioToKafka(s, "catch-up MB/s"); ok {
		s.AtLeast("catch-up rate relative to Kafka", r, 1)
	}
	return err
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
