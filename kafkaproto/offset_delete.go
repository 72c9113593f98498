package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
)

// OffsetDelete, version 0.
//
// Partitions of a topic that a member subscribes to get GROUP_SUBSCRIBED_TO_TOPIC. Deleting an offset that was never
// committed succeeds. The response is deferred until the deletion is durable. A group-level error is returned without
// topics.

func handleOffsetDelete(c *call) {
	req := c.req.(*kmsg.OffsetDeleteRequest)
	resp := c.emptyResponse().(*kmsg.OffsetDeleteResponse)
	key, err := c.authorizeGroup(req.Group, broker.GroupManage)
	if err == nil && req.Group == "" {
		err = groups.ErrInvalidGroupID
	}
	if err != nil {
		resp.ErrorCode = c.errorCode(err)
		c.reply(resp)
		return
	}
	var indexes []responseIndex
	var list []groups.TopicPartition
	image := c.image()
	topics := make([]kmsg.OffsetDeleteResponseTopic, len(req.Topics))
	for i := range req.Topics {
		requested, out := &req.Topics[i], &topics[i]
		out.Default()
		out.Topic = requested.Topic
		out.Partitions = make([]kmsg.OffsetDeleteResponseTopicPartition, len(requested.Partitions))
		t, err := c.authorizeTopic(image, requested.Topic, broker.StreamSubscribe)
		for j := range requested.Partitions {
			p := requested.Partitions[j].Partition
			out.Partitions[j].Default()
			out.Partitions[j].Partition = p
			switch {
			case err != nil:
				out.Partitions[j].ErrorCode = c.errorCode(err)
			case p < 0 || int(p) >= len(t.Partitions):
				out.Partitions[j].ErrorCode = c.errorCode(errNoPartition)
			default:
				indexes = append(indexes, responseIndex{i, j})
				list = append(list, groups.TopicPartition{Topic: t.ID, Partition: p})
			}
		}
	}
	if len(list) == 0 && len(topics) > 0 {
		resp.Topics = topics
		c.reply(resp)
		return
	}
	done := deferResponse(c, batchResult{err: groups.ErrNotCoordinator}, func(c *call, res batchResult) {
		if resp.ErrorCode = c.errorCode(res.err); res.err == nil {
			for i, at := range indexes {
				topics[at.topic].Partitions[at.partition].ErrorCode = c.errorCode(res.errAt(i))
			}
			resp.Topics = topics
		}
		c.reply(resp)
	})
	c.srv.opts.Groups.DeleteOffsets(key, list, func(err error, itemErrs []error) { done(batchResult{err, itemErrs}) })
}
