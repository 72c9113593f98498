package main

import (
	"context"
	"math"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

const replicatedPartitions = 6

// unequalSyncText states the durability of a comparison with default settings.
const unequalSyncText = " Felix syncs every 250 ms, its default, and Kafka does not sync."

func (b *bench) replicatedThroughput(ctx context.Context, all clusters) {
	s := b.newScenario("cluster", "throughput",
		"franz-go, idempotent acks=all, 3 replicas, 6 partitions, 1 KiB records in 256 KiB batches. "+
			"CPU time is the sum of all nodes."+unequalSyncText, throughputColumns...)
	if s == nil {
		return
	}
	c := b.clusterComparison(all, "core-s/GB", b.loadTrials(load.Spec{
		Kind: load.Produce, Partitions: replicatedPartitions, RecordBytes: 1024, LingerMS: 5, BatchBytes: 256 << 10,
		WarmBytes: 20e6, Bytes: math.MaxInt64,
	}, throughput))
	c.jvmWarmUp = clusterWarmUp
	b.compare(ctx, s, c)
	s.Compare("felix", "kafka", throughputMeasures...)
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
