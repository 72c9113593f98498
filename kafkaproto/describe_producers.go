package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// DescribeProducers, version 0.
//
// The response lists the idempotent producers of each partition that this node leads or follows (KIP-664). The
// request requires stream.subscribe.

func handleDescribeProducers(c *call) {
	req := c.req.(*kmsg.DescribeProducersRequest)
	resp := c.emptyResponse().(*kmsg.DescribeProducersResponse)
	image := c.image()
	resp.Topics = make([]kmsg.DescribeProducersResponseTopic, 0, len(req.Topics))
	for i := range req.Topics {
		requested := &req.Topics[i]
		t, topicErr := c.authorizeTopic(image, requested.Topic, broker.StreamSubscribe)
		out := kmsg.NewDescribeProducersResponseTopic()
		out.Topic = requested.Topic
		out.Partitions = make([]kmsg.DescribeProducersResponseTopicPartition, 0, len(requested.Partitions))
		for _, index := range requested.Partitions {
			result := kmsg.NewDescribeProducersResponseTopicPartition()
			result.Partition = index
			result.ActiveProducers = []kmsg.DescribeProducersResponseTopicPartitionActiveProducer{}
			err := topicErr
			if err == nil {
				err = c.activeProducers(t, index, &result)
			}
			result.ErrorCode, result.ErrorMessage = c.errorFields(err)
			out.Partitions = append(out.Partitions, result)
		}
		resp.Topics = append(resp.Topics, out)
	}
	c.reply(resp)
}

// describedProducerBytes estimates the memory of a producer in a response.
const describedProducerBytes = 128

// activeProducers adds the partition's idempotent producers to result.
func (c *call) activeProducers(
	t *metadata.Topic, partition int32, result *kmsg.DescribeProducersResponseTopicPartition,
) error {
	s, err := c.lookupReplica(t, partition, ids.NoEpoch)
	if err != nil {
		return err
	}
	var count int64
	s.Producers(func(broker.ProducerState) bool { count++; return true })
	if err := c.reserve(count * describedProducerBytes); err != nil {
		return err
	}
	s.Producers(func(p broker.ProducerState) bool {
		out := kmsg.NewDescribeProducersResponseTopicPartitionActiveProducer()
		out.ProducerID, out.ProducerEpoch, out.LastSequence = p.ID, int32(p.Epoch), p.LastSequence
		out.LastTimestamp = p.LastTimestamp
		out.CoordinatorEpoch, out.CurrentTxnStartOffset = p.CoordinatorEpoch, int64(p.TxnStart)
		result.ActiveProducers = append(result.ActiveProducers, out)
		return true
	})
	return nil
}
