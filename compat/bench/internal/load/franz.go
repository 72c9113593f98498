package load

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// producerOpts returns the options of an idempotent acks=all producer, whose caller chooses the partitions.
func producerOpts(spec *Spec) []kgo.Opt {
	return []kgo.Opt{
		kgo.SeedBrokers(spec.Broker), kgo.DefaultProduceTopic(spec.Topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(time.Duration(spec.LingerMS) * time.Millisecond),
		kgo.RecordDeliveryTimeout(time.Minute), kgo.RequestTimeoutOverhead(30 * time.Second),
		kgo.ProduceRequestTimeout(30 * time.Second),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(int32(cmp.Or(spec.BatchBytes, 1_000_000))),
		kgo.MaxBufferedRecords(64 << 20 / spec.RecordBytes), // enough to keep every partition busy
	}
}

// consumerOpts returns the franz-go options for consuming all partitions. They start at the earliest offset, because
// looking up the log end would race with the first records.
func consumerOpts(spec *Spec) []kgo.Opt {
	m := map[int32]kgo.Offset{}
	for _, p := range allPartitions(spec.Partitions) {
		m[p] = kgo.NewOffset().AtStart()
	}
	isolation := kgo.ReadUncommitted()
	if spec.ReadCommitted {
		isolation = kgo.ReadCommitted()
	}
	return []kgo.Opt{
		kgo.SeedBrokers(spec.Broker),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{spec.Topic: m}), kgo.Rack(spec.Rack),
		kgo.FetchMaxWait(500 * time.Millisecond), kgo.FetchMinBytes(1), kgo.FetchIsolationLevel(isolation),
	}
}

// allPartitions returns the partition numbers 0 to n-1.
func allPartitions(n int) []int32 {
	out := make([]int32, n)
	for i := range out {
		out[i] = int32(i)
	}
	return out
}

// ping connects the client, so that connection setup is not measured.
func ping(ctx context.Context, cl *kgo.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return cl.Ping(ctx)
}
