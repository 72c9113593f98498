package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

// transactions compares Felix with Kafka on one and three nodes.
func (b *bench) transactions(ctx context.Context) {
	for _, nodes := range []int{1, clusterNodes} {
		b.scoped(ctx, func(ctx context.Context) {
			all := b.newClusters(nodes, kafkaVariant, noSyncVariant)
			b.transactionRate(ctx, all, 16)
			b.transactionRate(ctx, all, 1)
			b.readCommitted(ctx, all)
		})
	}
	b.idleTransactionalIDs(ctx)
}

func transactionSpec(records int) load.Spec {
	return load.Spec{
		Kind: load.Transact, Partitions: 4, RecordBytes: 1024, Acks: -1, Idempotent: true, Spread: "each",
		TransactionRecords: records, ReadCommitted: true,
		LingerMS: 5, // ends as soon as all records of the transaction are buffered
	}
}

func (b *bench) transactionRate(ctx context.Context, all clusters, producers int) {
	s := b.newScenario("transactions", fmt.Sprintf("nodes-%d/producers-%d", all.nodes, producers),
		"franz-go, KIP-890, consecutive transactions of ten 1 KiB records over 4 partitions. ack is the duration of the "+
			"commit. e2e lasts from its start until a read_committed consumer has all ten records."+noSyncText,
		"txn/s", "e2e p50 ms", "e2e p99 ms", "ack p99 ms", "core-s/Mrec", report.ClientShare, "other cores")
	if s == nil {
		return
	}
	spec := transactionSpec(10)
	spec.Producers = producers
	c := b.clusterComparison(all, "core-s/Mrec", b.loadTrials(spec, func(res *load.Result) report.Figures {
		f := loadFigures(res)
		f["txn/s"] = 1000 * f["krec/s"] / float64(spec.TransactionRecords)
		return f
	}))
	c.jvmWarmUp = 3 * time.Minute // Kafka still improved by a third after 100 s on one node
	b.compare(ctx, s, c)
	s.Compare("felix", "kafka",
		report.Higher("rate", "txn/s", 2), report.Lower("commit-to-visible p99", "e2e p99 ms", 0.5))
}

func (b *bench) readCommitted(ctx context.Context, all clusters) {
	s := b.newScenario("transactions", fmt.Sprintf("nodes-%d/read-committed", all.nodes),
		"franz-go repeatedly reads 1,000 transactions of a hundred 1 KiB records from 4 partitions. A tenth are aborted. "+
			"Both rates count all fetched bytes, including aborted records.", "wire MB/s", "core-s/GB", report.ClientShare)
	if s == nil {
		return
	}
	uncommitted := noSyncVariant.named("felix, read_uncommitted")
	c := b.clusterComparison(all, "core-s/GB", func(ctx context.Context, v variant, c *cluster) (_ trial, err error) {
		fill := transactionSpec(100)
		fill.Producers, fill.AbortEvery, fill.Bytes = 10, 10, 90*100*1024 // each commits 90 of its 100 transactions
		if fill.Topic, err = c.createTopic(ctx, fill.Partitions, all.nodes); err != nil {
			return nil, err
		}
		read := load.Spec{
			Kind: load.Consume, Topic: fill.Topic, Partitions: fill.Partitions, RecordBytes: fill.RecordBytes,
			ReadCommitted: !strings.HasSuffix(v.name, "read_uncommitted"), PassBytes: int64(fill.Producers) * fill.Bytes,
		}
		if !read.ReadCommitted {
			read.PassBytes = read.PassBytes / 90 * 100
		}
		return func(ctx context.Context, window time.Duration) (report.Figures, error) {
			res, err := b.loadCluster(ctx, c, timed(read, window))
			if err != nil {
				return nil, err
			}
			f := throughput(res)
			f["wire MB/s"] = float64(res.WireBytes) / 1e6 / res.Seconds
			return f, nil
		}, errorOf(b.loadCluster(ctx, c, fill))
	})
	c.variants = []variant{noSyncVariant, uncommitted}
	b.compare(ctx, s, c)
	s.Compare("felix", uncommitted.name, report.Higher("throughput", "wire MB/s", 0.9))
}
