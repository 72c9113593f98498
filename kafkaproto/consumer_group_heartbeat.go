package kafkaproto

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/pattern"
	"github.com/felixlog/felix/metadata"
)

// ConsumerGroupHeartbeat (KIP-848), versions 0 and 1, flexible.
//
//	1  regex subscriptions; the client generates its member id (KIP-1082)
//
// The caller must be allowed to describe every topic that it names. The response is deferred until the state that it
// reports is committed.
//
// Differences from Kafka: a regex is evaluated with each member's own permissions and never matches an internal topic.
// A member of a missing or classic group gets UNKNOWN_MEMBER_ID, so that it rejoins.

func handleConsumerGroupHeartbeat(c *call) {
	req := c.req.(*kmsg.ConsumerGroupHeartbeatRequest)
	key, err := c.authorizeGroup(req.Group, broker.GroupConsume)
	for _, name := range req.SubscribedTopicNames {
		if err == nil && !c.mayDescribeName(name) {
			err = errForbidden
		}
	}
	resp := c.emptyResponse().(*kmsg.ConsumerGroupHeartbeatResponse)
	if err != nil {
		c.replyConsumerHeartbeat(resp, groups.ConsumerHeartbeatResult{Err: err})
		return
	}
	r := &groups.ConsumerHeartbeatRequest{
		Key: key, User: c.caller().Owner().User, AssignMemberID: c.version == 0, FindTopics: c.findTopics,
	}
	r.Heartbeat = consumer.Heartbeat{
		Client: roster.Client{
			ID: req.MemberID, InstanceID: orEmpty(req.InstanceID), RackID: orEmpty(req.RackID),
			ClientID: string(c.clientID), ClientHost: c.clientHost(),
		},
		Epoch: req.MemberEpoch, RebalanceTimeout: time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond,
		Topics: req.SubscribedTopicNames, Regex: req.SubscribedTopicRegex, Assignor: orEmpty(req.ServerAssignor),
	}
	if req.Topics != nil {
		var owned []ids.ShardID
		for i := range req.Topics {
			for _, p := range req.Topics[i].Partitions {
				owned = append(owned, ids.ShardID{Topic: req.Topics[i].TopicID, Partition: p})
			}
		}
		r.Owned = new(roster.NewSet(owned))
	}
	done := deferResponse(c, groups.ConsumerHeartbeatResult{Err: groups.ErrNotCoordinator},
		func(c *call, res groups.ConsumerHeartbeatResult) { c.replyConsumerHeartbeat(resp, res) })
	c.srv.opts.Groups.ConsumerHeartbeat(r, done)
}

// mayDescribeName reports whether the caller may describe the named topic, which need not exist or be valid.
func (c *call) mayDescribeName(name string) bool {
	namespace, stream, err := splitTopicName(name)
	if err != nil {
		namespace, stream = ids.DefaultNamespace, name
	}
	return mayDescribe(c.caller(), namespace, stream)
}

// findTopics returns the names of the matching topics that the caller may describe.
func (c *call) findTopics(regex string) (names []string, err error) {
	if c.withListingSlot(func() {
		c.srv.eachTopic(c.image(), c.caller().Tenant, func(name string, t *metadata.Topic) {
			if !t.Internal && mayDescribe(c.caller(), t.Namespace, t.Name) {
				names = append(names, name)
			}
		})
		names, err = pattern.Filter(c.context(), regex, names, func(name string) string { return name })
	}) != nil {
		return nil, groups.ErrNotCoordinator
	}
	return slices.Clone(names), err // the group keeps the result, so drop the unused capacity
}

func (c *call) replyConsumerHeartbeat(resp *kmsg.ConsumerGroupHeartbeatResponse, res groups.ConsumerHeartbeatResult) {
	if res.Err != nil {
		resp.ErrorCode, resp.ErrorMessage = c.groupErrorFields(c.group, res.Err)
		c.reply(resp)
		return
	}
	resp.MemberID, resp.MemberEpoch = &res.MemberID, res.Epoch
	resp.HeartbeatIntervalMillis = int32(res.Interval.Milliseconds())
	if res.Assignment != nil {
		resp.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
		for id, partitions := range consumer.ByTopic(*res.Assignment) {
			resp.Assignment.Topics = append(resp.Assignment.Topics,
				kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: id, Partitions: partitions})
		}
	}
	c.reply(resp)
}
