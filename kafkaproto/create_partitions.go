package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// CreatePartitions, versions 0 to 3.
//
//	1  client-side throttling
//	2  flexible
//	3  THROTTLING_QUOTA_EXCEEDED
//
// The count is the new total and must exceed the current one, or the result is INVALID_PARTITIONS. Streams created
// through the native API always get that error, because their key-to-shard mapping is fixed. A duplicate topic gets one
// INVALID_REQUEST result.

var errEmptyAssignment = errcode.New(errcode.InvalidReplicaAssignment,
	"the list of assignments is empty: assign every new partition, or omit the list")

func handleCreatePartitions(c *call) {
	req := c.req.(*kmsg.CreatePartitionsRequest)
	resp := c.emptyResponse().(*kmsg.CreatePartitionsResponse)
	seen := keyCounts[string]{}
	for i := range req.Topics {
		seen.add(req.Topics[i].Topic)
	}
	image := c.image()
	resp.Topics = make([]kmsg.CreatePartitionsResponseTopic, 0, len(req.Topics))
	var wanted []broker.NewPartitions
	var indexes []int
	for i := range req.Topics {
		requested := &req.Topics[i]
		duplicate := seen.repeated(requested.Topic)
		if seen.markHandled(requested.Topic) {
			continue
		}
		out := kmsg.NewCreatePartitionsResponseTopic()
		out.Topic = requested.Topic
		t, err := c.authorizeTopic(image, requested.Topic, broker.TopicAlter)
		if duplicate {
			err = errDuplicateTopic
		}
		// The controller cannot tell an empty list from a null one. An invalid count takes precedence.
		emptyAssignment := requested.Assignment != nil && len(requested.Assignment) == 0
		if err == nil && emptyAssignment && int(requested.Count) > len(t.Partitions) {
			err = errEmptyAssignment
		}
		if err != nil {
			out.ErrorCode, out.ErrorMessage = c.errorFields(err)
		} else {
			more := broker.NewPartitions{
				Topic: broker.TopicName{Namespace: t.Namespace, Stream: t.Name}, Count: requested.Count,
			}
			if requested.Assignment != nil {
				more.Assignment = make([][]ids.BrokerID, len(requested.Assignment))
				for k := range requested.Assignment {
					more.Assignment[k] = toBrokerIDs(requested.Assignment[k].Replicas)
				}
			}
			wanted, indexes = append(wanted, more), append(indexes, len(resp.Topics))
		}
		resp.Topics = append(resp.Topics, out)
	}
	ctx, cancel := c.adminContext(req.TimeoutMillis)
	defer cancel()
	for k, res := range c.admin().CreatePartitions(ctx, c.caller(), wanted, req.ValidateOnly) {
		resp.Topics[indexes[k]].ErrorCode, resp.Topics[indexes[k]].ErrorMessage = c.errorFields(res.Err)
	}
	c.reply(resp)
}
