package main

import (
	"context"
	"fmt"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

// transactions compares Felix with Kafka on one node.
func (b *bench) transactions(ctx context.Context) {
	tuned := kafkaVariant.named(tunedName)
	tuned.fastRetries = true
	all := b.newClusters(1, kafkaVariant, tuned, noSyncVariant, felixVariant.named(syncedName))
	b.transactionsOf(ctx, all, 16)
	b.transactionsOf(ctx, all, 1)
}

const (
	// syncedName labels Felix with its default settings, which sync each step of a transaction.
	syncedName = "felix-synced"
	// tunedName labels Kafka with shorter delays before retries.
	tunedName = "kafka-tuned"
)

func (b *bench) transactionsOf(ctx context.Context, all clusters, producers int) {
	s := b.newScenario("transactions", fmt.Sprint("nodes-1/producers-", producers),
		"franz-go, KIP-890, consecutive transactions of ten 1 KiB records over 4 partitions. ack is the duration of the "+
			"commit. e2e lasts from its start until a read_committed consumer has all ten records."+noSyncText+
			" The exception is "+syncedName+", which has Felix's defaults. "+tunedName+" retries a transaction after 1 ms "+
			"instead of 20, and its clients retry sooner too. The others have the default retry settings.",
		"txn/s", "e2e p50 ms", "e2e p99 ms", "ack p99 ms", "core-s/Mrec", report.ClientShare, "other cores")
	if s == nil {
		return
	}
	spec := load.Spec{
		Kind: load.Transact, Producers: producers, Partitions: 4, RecordBytes: 1024, TransactionRecords: 10,
		ReadCommitted: true,
		LingerMS:      5, // ends as soon as all records of the transaction are buffered
	}
	figures := func(res *load.Result) report.Figures {
		f := loadFigures(res)
		f["txn/s"] = 1000 * f["krec/s"] / float64(spec.TransactionRecords)
		return f
	}
	c := b.clusterComparison(all, "core-s/Mrec", func(ctx context.Context, v variant, c *cluster) (trial, error) {
		spec.FastRetries = v.fastRetries
		return b.loadTrials(spec, figures)(ctx, v, c)
	})
	c.jvmWarmUp = 3 * time.Minute // Kafka still improved by a third after 100 s on one node
	b.compare(ctx, s, c)
	s.Compare("felix", tunedName,
		report.Higher("rate without syncing", "txn/s"), report.Lower("commit-to-visible p99 without syncing", "e2e p99 ms"))
	s.Compare(syncedName, tunedName,
		report.Higher("rate with default syncing", "txn/s"), report.Lower("commit-to-visible p99 with default syncing", "e2e p99 ms"))
	s.Compare("felix", "kafka", report.Higher("rate without syncing", "txn/s"))
	s.Compare(syncedName, "kafka", report.Higher("rate with default syncing", "txn/s"))
}
