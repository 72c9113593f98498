package console

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// unknown is an offset, count or size that the user may not see, or whose leader is unavailable.
const unknown = -1

// shardUsage describes the leader's replica of a shard. Each field may be unknown.
type shardUsage struct {
	Start, End int64 // the log start offset and the high watermark
	Bytes      int64
}

// topicUsage describes what a topic stores. The totals of the zero value are unknown.
type topicUsage struct {
	id     [16]byte
	shards []shardUsage
}

// Records returns the number of offsets, or unknown. It includes transaction markers and compacted records.
func (u topicUsage) Records() int64 { return u.sum(shardUsage.records) }

// Bytes returns the size of one replica of each shard, or unknown.
func (u topicUsage) Bytes() int64 { return u.sum(func(s shardUsage) int64 { return s.Bytes }) }

// ShardBytes returns the size of a shard, or unknown.
func (u topicUsage) ShardBytes(shard int32) int64 {
	if int(shard) >= len(u.shards) {
		return unknown
	}
	return u.shards[shard].Bytes
}

func (s shardUsage) records() int64 {
	if s.Start == unknown || s.End == unknown {
		return unknown
	}
	return s.End - s.Start
}

func (u topicUsage) sum(of func(shardUsage) int64) (total int64) {
	if len(u.shards) == 0 {
		return unknown
	}
	for _, s := range u.shards {
		if of(s) == unknown {
			return unknown
		}
		total += of(s)
	}
	return total
}

// measureTopics returns the usage of each topic that it can describe. It queries the leaders independently and without
// retries, so that a node that is down affects only its own shards.
func measureTopics(r *request, topics ...string) map[string]topicUsage {
	return measure(r, detailTimeout, true, topics)
}

// measure is like measureTopics. Without withOffsets, it finds only the sizes.
func measure(r *request, timeout time.Duration, withOffsets bool, topics []string) map[string]topicUsage {
	kafka, err := r.kafka()
	if err != nil || len(topics) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.ctx, timeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	for _, topic := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	resp, err := req.RequestWith(ctx, kafka.SeedBrokers()[0])
	if err != nil {
		return nil
	}
	usage, byLeader := map[string]topicUsage{}, map[int32]ledShards{}
	for _, t := range resp.Topics {
		if t.Topic == nil || t.ErrorCode != 0 {
			continue
		}
		shards := make([]shardUsage, len(t.Partitions))
		usage[*t.Topic] = topicUsage{t.TopicID, shards}
		for _, p := range t.Partitions {
			shards[p.Partition] = shardUsage{unknown, unknown, unknown}
			if byLeader[p.Leader] == nil {
				byLeader[p.Leader] = ledShards{}
			}
			byLeader[p.Leader][*t.Topic] = append(byLeader[p.Leader][*t.Topic], p.Partition)
		}
	}
	var wg sync.WaitGroup
	for id, led := range byLeader {
		if id < 0 {
			continue
		}
		wg.Go(func() {
			leader := kafka.Broker(int(id))
			if withOffsets {
				led.offsets(ctx, leader, earliestOffset, func(t string, p int32, n int64) { usage[t].shards[p].Start = n })
				led.offsets(ctx, leader, latestOffset, func(t string, p int32, n int64) { usage[t].shards[p].End = n })
			}
			led.sizes(ctx, leader, func(t string, p int32, n int64) { usage[t].shards[p].Bytes = n })
		})
	}
	wg.Wait()
	return usage
}

// ledShards holds the shards that one broker leads, by topic.
type ledShards map[string][]int32

// shardSetter receives a result for one shard.
type shardSetter func(topic string, shard int32, value int64)

func (l ledShards) offsets(ctx context.Context, leader *kgo.Broker, timestamp int64, set shardSetter) {
	req := kmsg.NewPtrListOffsetsRequest()
	for topic, shards := range l {
		t := kmsg.ListOffsetsRequestTopic{Topic: topic}
		for _, shard := range shards {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = shard, timestamp
			t.Partitions = append(t.Partitions, p)
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode == 0 {
				set(t.Topic, p.Partition, p.Offset)
			}
		}
	}
}

// sizes reports nothing unless the user may describe the cluster.
func (l ledShards) sizes(ctx context.Context, leader *kgo.Broker, set shardSetter) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	for topic, shards := range l {
		req.Topics = append(req.Topics, kmsg.DescribeLogDirsRequestTopic{Topic: topic, Partitions: shards})
	}
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return
	}
	for _, dir := range resp.Dirs {
		for _, t := range dir.Topics {
			for _, p := range t.Partitions {
				set(t.Topic, p.Partition, p.Size)
			}
		}
	}
}
