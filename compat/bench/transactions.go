package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// transactions compares Felix with Kafka on one and three nodes. The first scenario warms Kafka up for the others.
func (b *bench) transactions(ctx context.Context) (err error) {
	for _, nodes := range []int{1, clusterNodes} {
		err = errors.Join(err, b.withClusters(ctx, nodes, func(all clusters) error {
			return errors.Join(b.transactionRate(ctx, all, nodes, 16, 90*time.Second),
				b.transactionRate(ctx, all, nodes, 1, 0), b.readCommitted(ctx, all, nodes))
		}))
	}
	return err
}

func transactionSpec(records int) load.Spec {
	return load.Spec{
		Kind: load.Transact, Partitions: 4, RecordBytes: 1024, Acks: -1, Idempotent: true, Spread: "each",
		TransactionRecords: records, ReadCommitted: true,
		LingerMS: 5, // ends as soon as all records of the transaction are buffered
	}
}

func (b *bench) transactionRate(ctx context.Context, all clusters, nodes, producers int, warm time.Duration) error {
	s := b.newScenario("transactions", fmt.Sprintf("nodes-%d/producers-%d", nodes, producers),
		"franz-go, KIP-890, consecutive transactions of ten 1 KiB records over 4 partitions. ack is the duration of the "+
			"commit. e2e lasts from its start until a read_committed consumer has all ten records.",
		"txn/s", "e2e p50 ms", "e2e p99 ms", "ack p99 ms", "core-s/Mrec", "other cores")
	if s == nil {
		return nil
	}
	spec := transactionSpec(10)
	spec.Producers, spec.WarmSeconds, spec.Seconds = producers, 0.5, 3
	trial := func(ctx context.Context, c *cluster) (report.Figures, error) {
		f, err := b.loadTrial(spec)(ctx, c)
		if err == nil {
			f["txn/s"] = 1000 * f["krec/s"] / float64(spec.TransactionRecords)
		}
		return f, err
	}
	if warm > 0 {
		if err := b.warmUp(ctx, s, all, warm, trial); err != nil {
			return err
		}
	}
	err := b.compareClusters(ctx, s, all, trial)
	if r, ok := ratioToKafka(s, "txn/s"); ok {
		s.AtLeast("rate relative to Kafka", r, 2)
	}
	if r, ok := ratioToKafka(s, "e2e p99 ms"); ok {
		s.AtMost("commit-to-visible p99 relative to Kafka", r, 0.5)
	}
	return err
}

func (b *bench) readCommitted(ctx context.Context, all clusters, nodes int) error {
	const committed, uncommitted = "read_committed MB/s", "read_uncommitted MB/s"
	s := b.newScenario("transactions", fmt.Sprintf("nodes-%d/read-committed", nodes),
		"franz-go reads 1,000 transactions of a hundred 1 KiB records from 4 partitions. A tenth are aborted. "+
			"Both rates count all fetched bytes, including aborted records.", committed, uncommitted)
	if s == nil {
		return nil
	}
	fill := transactionSpec(100)
	fill.Producers, fill.AbortEvery, fill.Bytes = 10, 10, 90*100*1024
	pass := int64(fill.Producers) * fill.Bytes
	err := b.compareClusters(ctx, s, all, func(ctx context.Context, c *cluster) (report.Figures, error) {
		f := report.Figures{}
		return f, c.withTopic(ctx, fill.Partitions, nodes, func(topic string) error {
			fill.Topic = topic
			if _, err := b.loadCluster(ctx, c, fill); err != nil {
				return err
			}
			// Each producer commits 90 of its 100 transactions.
			for column, bytes := range map[string]int64{committed: pass, uncommitted: pass / 90 * 100} {
				res, err := b.loadCluster(ctx, c, load.Spec{
					Kind: load.Consume, Topic: topic, Partitions: fill.Partitions, RecordBytes: fill.RecordBytes,
					ReadCommitted: column == committed, PassBytes: bytes,
					WarmBytes: pick(b, 0, 2*bytes), Bytes: pick(b, bytes, 10*bytes),
				})
				if err != nil {
					return err
				}
				f[column] = throughput(res)["wire MB/s"]
			}
			return nil
		})
	})
	if felix := string(server.Felix); s.Has(felix, committed) {
		s.AtLeast("rate relative to read_uncommitted", s.Median(felix, committed)/s.Median(felix, uncommitted), 0.9)
	}
	return err
}
