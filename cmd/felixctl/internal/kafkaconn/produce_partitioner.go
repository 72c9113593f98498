package kafkaconn

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/routing"
)

// keepPartition is the Context of a record that names its partition. The field Partition cannot show that, because the
// client sets it before it asks the partitioner a second time.
var keepPartition = context.WithValue(context.Background(), partitioner{}, true)

// partitioner applies a sticky partitioner to the records that do not name their partition.
type partitioner struct{ sticky kgo.Partitioner }

func (p partitioner) ForTopic(topic string) kgo.TopicPartitioner {
	return topicPartitioner{p.sticky.ForTopic(topic)}
}

type topicPartitioner struct{ sticky kgo.TopicPartitioner }

func (p topicPartitioner) OnNewBatch() { p.sticky.(kgo.TopicPartitionerOnNewBatch).OnNewBatch() }

func (p topicPartitioner) RequiresConsistency(r *kgo.Record) bool {
	return r.Context == keepPartition || p.sticky.RequiresConsistency(r)
}

func (p topicPartitioner) Partition(r *kgo.Record, n int) int {
	if r.Context == keepPartition {
		return int(r.Partition)
	}
	return p.sticky.Partition(r, n)
}

func partitionOf(partitioner string, key []byte, n int) uint32 {
	switch partitioner {
	case RoutingModulo:
		return routing.Modulo(key, uint32(n))
	case RoutingJumpHash:
		return routing.Jump(key, uint32(n))
	default:
		return client.KafkaShardOf(key, n)
	}
}
