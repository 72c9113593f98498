package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/share"
	"github.com/felixlog/felix/internal/ids"
)

// ShareGroupHeartbeat (KIP-932), version 1, flexible.
//
// The caller must be allowed to describe every topic that it names. The response is deferred until the state that it
// reports is committed.
//
// Differences from Kafka: a partition is assigned to at least two members if the topic has that many subscribers.

func handleShareGroupHeartbeat(c *call) {
	req := c.req.(*kmsg.ShareGroupHeartbeatRequest)
	resp := c.emptyResponse().(*kmsg.ShareGroupHeartbeatResponse)
	key, err := c.authorizeGroup(req.GroupID, broker.GroupConsume)
	for _, name := range req.SubscribedTopicNames {
		if err == nil && !c.mayDescribeName(name) {
			err = errForbidden
		}
	}
	if err != nil {
		replyShareHeartbeat(c, resp, groups.ConsumerHeartbeatResult{Err: err})
		return
	}
	r := &groups.ShareHeartbeatRequest{Key: key, User: c.caller().Owner().User}
	r.Profile = share.Profile{
		ID: req.MemberID, RackID: orEmpty(req.RackID), ClientID: string(c.clientID), ClientHost: c.clientHost(),
		Topics: req.SubscribedTopicNames, Epoch: req.MemberEpoch,
	}
	r.MayRead = func(id ids.TopicID) bool {
		t := c.srv.topicByID(c.image(), key.Tenant, id)
		return t != nil && mayShare(c, t, key.Group)
	}
	done := deferResponse(c, groups.ConsumerHeartbeatResult{Err: groups.ErrNotCoordinator},
		func(c *call, res groups.ConsumerHeartbeatResult) { replyShareHeartbeat(c, resp, res) })
	c.srv.opts.Groups.ShareHeartbeat(r, done)
}

func replyShareHeartbeat(c *call, resp *kmsg.ShareGroupHeartbeatResponse, res groups.ConsumerHeartbeatResult) {
	if res.Err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.groupErrorFields(c.group, res.Err)
		c.reply(resp)
		return
	}
	resp.MemberID, resp.MemberEpoch = &res.MemberID, res.Epoch
	resp.HeartbeatIntervalMillis = int32(res.Interval.Milliseconds())
	if res.Assignment != nil {
		resp.Assignment = &kmsg.ShareGroupHeartbeatResponseAssignment{}
		for id, partitions := range consumer.ByTopic(*res.Assignment) {
			resp.Assignment.TopicPartitions = append(resp.Assignment.TopicPartitions,
				kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{TopicID: id, Partitions: partitions})
		}
	}
	c.reply(resp)
}
