package clients

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/raw"
	"github.com/felixlog/felix/internal/testutil"
)

// brodSleepTimeout is brod's default pause after a fetch at the end of a partition.
const brodSleepTimeout = time.Second

// startBrod starts an imitation of the consumer of brod 4.6, the client of Erlang and Elixir, which the tests do not
// install. It follows brod_consumer.erl in the form of its requests and in the choice of the next offset.
func startBrod(t *testing.T, topic string, emit func(agent.Record)) {
	metadata, err := newAdmin(t).Metadata(t.Context(), topic)
	testutil.Must(t, err)
	leaders := map[int32]string{}
	for _, b := range metadata.Brokers {
		leaders[b.NodeID] = net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
	}
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for _, p := range metadata.Topics[topic].Partitions {
		conn, err := raw.Dial(leaders[p.Leader])
		testutil.Must(t, err)
		conn.SetClientID("brod")
		context.AfterFunc(t.Context(), func() { _ = conn.Close() })
		wg.Go(func() {
			if err := consumeLikeBrod(conn, topic, p.Partition, emit); t.Context().Err() == nil {
				t.Errorf("partition %d: %v", p.Partition, err)
			}
		})
	}
}

// consumeLikeBrod reads a partition from offset 0 until an error occurs.
func consumeLikeBrod(conn *raw.Conn, topic string, partition int32, emit func(agent.Record)) error {
	for offset := int64(0); ; {
		resp, err := conn.Do(brodFetch(topic, partition, offset))
		if err != nil {
			return err
		}
		topics := resp.(*kmsg.FetchResponse).Topics
		if len(topics) == 0 {
			continue // Kafka omits the partition from a throttled response
		}
		part := &topics[0].Partitions[0]
		switch err := kerr.ErrorForCode(part.ErrorCode); {
		case errors.Is(err, kerr.RequestTimedOut):
			continue
		case err != nil:
			return fmt.Errorf("offset %d: %w", offset, err)
		}
		if len(part.RecordBatches) == 0 {
			if offset < min(part.HighWatermark, part.LastStableOffset) {
				offset++ // brod assumes that compaction has removed this offset
			} else {
				time.Sleep(brodSleepTimeout)
			}
			continue
		}
		batches, err := parseBatches(part.RecordBatches)
		if err != nil {
			return err
		}
		opts := kgo.ProcessFetchPartitionOpts{Offset: offset, IsolationLevel: kgo.ReadCommitted()}
		committed, _ := kgo.ProcessFetchPartition(opts, part, kgo.DefaultDecompressor(), nil)
		if committed.Err != nil {
			return committed.Err
		}
		for _, r := range committed.Records {
			emit(agent.Record{Partition: partition, Offset: r.Offset, Key: r.Key, Value: r.Value})
		}
		offset = batches[len(batches)-1].last + 1
	}
}

// brodFetch returns a request with brod's defaults, except that it waits half a second instead of ten. A store then
// counts as slow much sooner.
func brodFetch(topic string, partition int32, offset int64) *kmsg.FetchRequest {
	const maxBytes = 1 << 20
	return &kmsg.FetchRequest{
		Version: 10, ReplicaID: -1, MaxWaitMillis: 500, MinBytes: 0, MaxBytes: maxBytes, SessionEpoch: -1,
		IsolationLevel: 1, // read_committed
		Topics: []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{{
			Partition: partition, CurrentLeaderEpoch: -1, FetchOffset: offset, LogStartOffset: -1,
			PartitionMaxBytes: maxBytes,
		}}}},
	}
}
