package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/log/recordbatch"
)

// transactions compares Felix with Kafka on one and three nodes. The first scenario warms Kafka up for the others.
func (b *bench) transactions(ctx context.Context) (err error) {
	for _, nodes := range []int{1, clusterNodes} {
		err = errors.Join(err, b.withClusters(ctx, nodes, func(all clusters) error {
			return errors.Join(b.transactionRate(ctx, all, nodes, 16, 90*time.Second),
				b.transactionRate(ctx, all, nodes, 1, 0), b.readCommitted(ctx, all, nodes))
		}))
	}
	return errors.Join(err, b.idleTransactionalIDs(ctx))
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

func (b *bench) idleTransactionalIDs(ctx context.Context) error {
	const column = "heap B/ID"
	count := pick(b, 2000, 100_000)
	s := b.newScenario("transactions", "idle-ids",
		fmt.Sprintf("%d transactional IDs of 36 bytes each commit one record on one node. The heap after a GC includes "+
			"the coordinator, the partitions' producer state and caches.", count), column)
	if s == nil {
		return nil
	}
	kinds := []server.Kind{server.Felix}
	err := b.interleave(ctx, s, kinds, func(ctx context.Context, k server.Kind) (report.Figures, error) {
		c, err := b.startCluster(ctx, k, 1)
		if err != nil {
			return nil, err
		}
		name, err := c.createTopic(ctx, idlePartitions, 1)
		if err != nil {
			return nil, errors.Join(err, c.stop())
		}
		const warm = 500 // opens all logs
		before, err := c.heapAfterTransactions(ctx, name, 0, warm)
		after, afterErr := c.heapAfterTransactions(ctx, name, warm, warm+count)
		return report.Figures{column: (after - before) / float64(count)}, errors.Join(err, afterErr, c.stop())
	})
	if felix := string(server.Felix); s.Has(felix, column) {
		s.AtMost("bytes per idle transactional ID", s.Median(felix, column), 1024)
	}
	return err
}

const idlePartitions = 4

// heapAfterTransactions commits a transaction for each ID in [from, end), and returns the live heap of c's only node.
func (c *cluster) heapAfterTransactions(ctx context.Context, topic string, from, end int) (float64, error) {
	err := c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error {
		details, err := kadm.NewClient(cl).ListTopics(ctx, topic)
		if err != nil {
			return err
		}
		var wg sync.WaitGroup
		errs := make([]error, 32)
		for worker := range errs {
			wg.Go(func() {
				for i := from + worker; i < end && errs[worker] == nil; i += len(errs) {
					errs[worker] = commitOneRecord(ctx, cl, details[topic], i)
				}
			})
		}
		wg.Wait()
		return cmp.Or(errs...)
	})
	if err != nil {
		return 0, err
	}
	return liveHeap(ctx, &server.Server{Metrics: c.Nodes[0].ListenerAddr("metrics")})
}

// commitOneRecord runs a KIP-890 transaction with raw requests, so that all IDs can share one client.
func commitOneRecord(ctx context.Context, cl *kgo.Client, topic kadm.TopicDetail, index int) error {
	id, partition := fmt.Sprintf("%036d", index), topic.Partitions[int32(index%idlePartitions)]
	p, err := (&kmsg.InitProducerIDRequest{
		TransactionalID: &id, TransactionTimeoutMillis: 60_000, ProducerID: -1, ProducerEpoch: -1,
	}).RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(p.ErrorCode)
	}
	if err != nil {
		return err
	}
	builder := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
		Transactional: true, Producer: &recordbatch.Producer{ID: p.ProducerID, Epoch: p.ProducerEpoch},
	})
	builder.Append(time.Now().UnixMilli(), nil, nil)
	batch, err := builder.Build()
	if err != nil {
		return err
	}
	produced, err := (&kmsg.ProduceRequest{TransactionID: &id, Topics: []kmsg.ProduceRequestTopic{{
		Topic: topic.Topic, TopicID: topic.ID,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition.Partition, Records: batch}},
	}}}).RequestWith(ctx, cl.Broker(int(partition.Leader)))
	if err != nil {
		return err
	}
	ended, err := (&kmsg.EndTxnRequest{
		TransactionalID: id, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, Commit: true,
	}).RequestWith(ctx, cl)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(cmp.Or(produced.Topics[0].Partitions[0].ErrorCode, ended.ErrorCode))
}
