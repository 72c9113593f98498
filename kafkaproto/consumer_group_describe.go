package kafkaproto

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups/consumer"
)

// ConsumerGroupDescribe (KIP-848), versions 0 and 1, flexible.
//
//	1  member type (KIP-1099)
//
// A missing or classic group gets GROUP_ID_NOT_FOUND, after which clients try DescribeGroups. The caller must be
// allowed to describe every assigned topic.
//
// Differences from Kafka: a duplicate group is described once, so that a request cannot amplify the response.

// memberTypeConsumer marks a member that uses the consumer protocol. Classic members have type 0.
const memberTypeConsumer = 1

func handleConsumerGroupDescribe(c *call) {
	req := c.req.(*kmsg.ConsumerGroupDescribeRequest)
	resp := c.emptyResponse().(*kmsg.ConsumerGroupDescribeResponse)
	seen := make(map[string]bool, len(req.Groups))
	for _, name := range req.Groups {
		if seen[name] {
			continue
		}
		seen[name] = true
		out := kmsg.ConsumerGroupDescribeResponseGroup{Group: name, AuthorizedOperations: noOperations}
		if err := c.describeConsumerGroup(&out); err != nil {
			out.ErrorCode, out.ErrorMessage = c.groupErrorFields(name, err)
		} else if req.IncludeAuthorizedOperations {
			out.AuthorizedOperations = groupOperations(c.caller(), name)
		}
		resp.Groups = append(resp.Groups, out)
	}
	c.reply(resp)
}

// describeConsumerGroup fills in out, unless it returns an error.
func (c *call) describeConsumerGroup(out *kmsg.ConsumerGroupDescribeResponseGroup) error {
	key, err := c.authorizeGroup(out.Group, broker.GroupDescribe)
	if err != nil {
		return err
	}
	d, err := c.srv.opts.Groups.DescribeConsumer(key)
	if err != nil {
		return err
	}
	members := make([]kmsg.ConsumerGroupDescribeResponseGroupMember, len(d.Members))
	for i := range d.Members {
		m := &d.Members[i]
		assigned, assignedErr := c.describeAssignment(m.Assigned)
		target, targetErr := c.describeAssignment(m.Target)
		if err := cmp.Or(assignedErr, targetErr); err != nil {
			return err
		}
		members[i] = kmsg.ConsumerGroupDescribeResponseGroupMember{
			MemberID: m.ID, InstanceID: nullable(m.InstanceID), RackID: nullable(m.RackID), MemberEpoch: m.Epoch,
			ClientID: m.ClientID, ClientHost: m.ClientHost, Assignment: assigned, TargetAssignment: target,
			SubscribedTopics: m.Topics, SubscribedTopicRegex: nullable(m.Regex),
		}
		if m.Classic == nil {
			members[i].MemberType = memberTypeConsumer
		}
	}
	out.State, out.Epoch, out.AssignmentEpoch = d.State, d.Epoch, d.AssignmentEpoch
	out.AssignorName, out.Members = d.Assignor, members
	return nil
}

// describeAssignment adds topic names to an assignment, and omits deleted topics.
func (c *call) describeAssignment(s consumer.Partitions) (out kmsg.Assignment, err error) {
	for id, partitions := range consumer.ByTopic(s) {
		t := c.srv.topicByID(c.image(), c.caller().Tenant, id)
		if t == nil {
			continue
		}
		if !mayDescribe(c.caller(), t.Namespace, t.Name) {
			return out, errForbidden
		}
		out.TopicPartitions = append(out.TopicPartitions,
			kmsg.AssignmentTopicPartition{TopicID: id, Topic: topicNameOf(t), Partitions: partitions})
	}
	return out, nil
}
