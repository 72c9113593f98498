package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
)

// ShareGroupDescribe (KIP-932), version 1, flexible.
//
// The caller must be allowed to describe every assigned topic.
//
// Differences from Kafka: a duplicate group is described once. A member is shown with the assignment of the group's
// epoch, which it receives at its next heartbeat.

// shareAssignor is the name of Kafka's only assignor for share groups.
const shareAssignor = "simple"

func handleShareGroupDescribe(c *call) {
	req := c.req.(*kmsg.ShareGroupDescribeRequest)
	resp := c.emptyResponse().(*kmsg.ShareGroupDescribeResponse)
	seen := keyCounts[string]{}
	for _, name := range req.GroupIDs {
		if seen.markHandled(name) {
			continue
		}
		out := kmsg.ShareGroupDescribeResponseGroup{GroupID: name, AuthorizedOperations: noOperations}
		if err := describeShareGroup(c, &out); err != nil {
			out.ErrorCode, out.ErrorMessage = c.groupErrorFields(name, err)
		} else if req.IncludeAuthorizedOperations {
			out.AuthorizedOperations = groupOperations(c.caller(), name)
		}
		resp.Groups = append(resp.Groups, out)
	}
	c.reply(resp)
}

// describeShareGroup fills in out, unless it returns an error.
func describeShareGroup(c *call, out *kmsg.ShareGroupDescribeResponseGroup) error {
	key, err := c.authorizeGroup(out.GroupID, broker.GroupDescribe)
	if err != nil {
		return err
	}
	d, err := c.srv.opts.Groups.DescribeShare(key)
	if err != nil {
		return err
	}
	members := make([]kmsg.ShareGroupDescribeResponseGroupMember, len(d.Members))
	for i := range d.Members {
		m := &d.Members[i]
		assigned, err := c.describeAssignment(m.Assigned)
		if err != nil {
			return err
		}
		members[i] = kmsg.ShareGroupDescribeResponseGroupMember{
			MemberID: m.ID, RackID: nullable(m.RackID), MemberEpoch: m.Epoch,
			ClientID: m.ClientID, ClientHost: m.ClientHost, SubscribedTopicNames: m.Topics,
		}
		for _, t := range assigned.TopicPartitions {
			members[i].Assignment.TopicPartitions = append(members[i].Assignment.TopicPartitions,
				kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition(t))
		}
	}
	out.GroupState, out.GroupEpoch, out.AssignmentEpoch = d.State, d.Epoch, d.Epoch
	out.Assignor, out.Members = shareAssignor, members
	return nil
}
