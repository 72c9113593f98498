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

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/log/recordbatch"
)

func (b *bench) idleTransactionalIDs(ctx context.Context) {
	const column = "heap B/ID"
	count := pick(b, 2000, 100_000)
	s := b.newScenario("transactions", "idle-ids",
		fmt.Sprintf("%d transactional IDs of 36 bytes each commit one record on one node. The heap after a GC includes "+
			"the coordinator, the partitions' producer state and caches.", count), column)
	if s == nil {
		return
	}
	setUp := b.coldTrials(func(ctx context.Context, v variant) (report.Figures, error) {
		c, err := b.startCluster(ctx, v, 1)
		if err != nil {
			return nil, err
		}
		b.cleanup(c.stop)
		name, err := c.createTopic(ctx, idlePartitions, 1)
		if err != nil {
			return nil, err
		}
		const warm = 500 // opens all logs
		before, err := c.heapAfterTransactions(ctx, name, 0, warm)
		after, afterErr := c.heapAfterTransactions(ctx, name, warm, warm+count)
		return report.Figures{column: (after - before) / float64(count)}, errors.Join(err, afterErr)
	})
	b.compare(ctx, s, comparison{variants: []variant{felixVariant}, setUp: setUp})
	if s.Has("felix", column) {
		s.AtMost("bytes per idle transactional ID", s.Median("felix", column), 1024)
	}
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
