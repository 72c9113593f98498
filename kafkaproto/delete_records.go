package kafkaproto

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// DeleteRecords, versions 0 to 2.
//
//	1  client-side throttling
//	2  flexible
//
// Offset -1 means the high watermark, and an offset above the high watermark gets OFFSET_OUT_OF_RANGE (KIP-107). The
// new log start offset is durable before the response is sent. The request requires stream.manage. As in Kafka, a
// compact-only topic gets POLICY_VIOLATION.

var errCompacted = errcode.New(errcode.PolicyViolation,
	"cannot delete records: the topic's cleanup.policy does not include delete")

func handleDeleteRecords(c *call) {
	req := c.req.(*kmsg.DeleteRecordsRequest)
	resp := c.emptyResponse().(*kmsg.DeleteRecordsResponse)
	ctx, cancel := c.adminContext(req.TimeoutMillis)
	defer cancel()
	image := c.image()
	resp.Topics = make([]kmsg.DeleteRecordsResponseTopic, 0, len(req.Topics))
	for i := range req.Topics {
		requested := &req.Topics[i]
		t, topicErr := c.authorizeTopic(image, requested.Topic, broker.TopicDelete)
		out := kmsg.NewDeleteRecordsResponseTopic()
		out.Topic = requested.Topic
		out.Partitions = make([]kmsg.DeleteRecordsResponseTopicPartition, 0, len(requested.Partitions))
		for j := range requested.Partitions {
			p := &requested.Partitions[j]
			start, err := ids.NoOffset, topicErr
			if err == nil {
				start, err = c.deleteRecords(ctx, t, p)
			}
			result := kmsg.NewDeleteRecordsResponseTopicPartition()
			result.Partition, result.LowWatermark, result.ErrorCode = p.Partition, int64(start), c.errorCode(err)
			out.Partitions = append(out.Partitions, result)
		}
		resp.Topics = append(resp.Topics, out)
	}
	c.reply(resp)
}

func (c *call) deleteRecords(
	ctx context.Context, t *metadata.Topic, p *kmsg.DeleteRecordsRequestTopicPartition,
) (ids.Offset, error) {
	s, err := c.lookupShard(t, p.Partition, ids.NoEpoch)
	switch {
	case err != nil:
		return ids.NoOffset, err
	case t.Config.CleanupCompact && !t.Config.CleanupDelete:
		return ids.NoOffset, errCompacted
	case p.Offset < -1:
		return ids.NoOffset, &errcode.RangeError{
			Requested: p.Offset, Start: int64(s.Bounds().Start), End: int64(s.Bounds().HighWatermark),
		}
	}
	start, err := s.DeleteRecords(ctx, ids.Offset(p.Offset))
	if err != nil {
		return ids.NoOffset, err
	}
	return start, nil
}
