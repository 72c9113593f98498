package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// OffsetForLeaderEpoch, versions 2 to 4.
//
//	2  current leader epoch in the request (checked); throttle_time_ms
//	3  replica id, ignored here
//	4  flexible
//
// The request must be sent to the leader. If the epoch is newer than the current one, the result is epoch -1 and
// offset -1 with no error.

func handleOffsetForLeaderEpoch(c *call) {
	req := c.req.(*kmsg.OffsetForLeaderEpochRequest)
	resp := c.emptyResponse().(*kmsg.OffsetForLeaderEpochResponse)
	image, action := c.image(), broker.TopicDescribe
	if c.caller().AllowedCluster(broker.ClusterAction) {
		action = broker.ClusterAction
	}
	resp.Topics = make([]kmsg.OffsetForLeaderEpochResponseTopic, 0, len(req.Topics))
	for i := range req.Topics {
		requested := &req.Topics[i]
		t, topicErr := c.authorizeTopic(image, requested.Topic, action)
		out := kmsg.NewOffsetForLeaderEpochResponseTopic()
		out.Topic = requested.Topic
		out.Partitions = make([]kmsg.OffsetForLeaderEpochResponseTopicPartition, 0, len(requested.Partitions))
		for j := range requested.Partitions {
			p := &requested.Partitions[j]
			epoch, end, err := ids.NoEpoch, ids.NoOffset, topicErr
			if err == nil {
				epoch, end, err = c.endOfEpoch(t, p)
			}
			result := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
			result.Partition, result.ErrorCode = p.Partition, c.errorCode(err)
			result.LeaderEpoch, result.EndOffset = int32(epoch), int64(end)
			out.Partitions = append(out.Partitions, result)
		}
		resp.Topics = append(resp.Topics, out)
	}
	c.reply(resp)
}

func (c *call) endOfEpoch(
	t *metadata.Topic, p *kmsg.OffsetForLeaderEpochRequestTopicPartition,
) (ids.LeaderEpoch, ids.Offset, error) {
	s, err := c.lookupShard(t, p.Partition, ids.LeaderEpoch(p.CurrentLeaderEpoch))
	if err != nil {
		return ids.NoEpoch, ids.NoOffset, err
	}
	epoch, end := s.EndOfEpoch(ids.LeaderEpoch(p.LeaderEpoch))
	if epoch == ids.NoEpoch {
		err = c.confirm(s) // the client may have seen the epoch on this node's successor
	}
	return epoch, end, err
}
