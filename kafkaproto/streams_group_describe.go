package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups/streams"
)

// StreamsGroupDescribe (KIP-1071), versions 0 and 1, flexible.
//
//	1  the assignor; topology descriptions (KIP-1331), which Felix does not store
//
// A missing group, or one of another type, gets GROUP_ID_NOT_FOUND. The caller must be allowed to describe every topic
// of the topology.
//
// Differences from Kafka: a duplicate group is described once. A group that is not ready has the reason in its error
// message, although its error code is 0.

// topologyDescriptionNotStored is the status of a requested topology description.
const topologyDescriptionNotStored = 1

func handleStreamsGroupDescribe(c *call) {
	req := c.req.(*kmsg.StreamsGroupDescribeRequest)
	resp := c.emptyResponse().(*kmsg.StreamsGroupDescribeResponse)
	seen := keyCounts[string]{}
	for _, name := range req.Groups {
		if seen.markHandled(name) {
			continue
		}
		out := kmsg.StreamsGroupDescribeResponseGroup{Group: name, AuthorizedOperations: noOperations}
		if err := c.describeStreamsGroup(req, &out); err != nil {
			out.ErrorCode, out.ErrorMessage = c.groupErrorFields(name, err)
		}
		resp.Groups = append(resp.Groups, out)
	}
	c.reply(resp)
}

// describeStreamsGroup fills in out, unless it returns an error.
func (c *call) describeStreamsGroup(
	req *kmsg.StreamsGroupDescribeRequest, out *kmsg.StreamsGroupDescribeResponseGroup,
) error {
	key, err := c.authorizeGroup(out.Group, broker.GroupDescribe)
	if err != nil {
		return err
	}
	d, err := c.srv.opts.Groups.DescribeStreams(key)
	if err != nil {
		return err
	}
	if !c.mayDescribeTopology(d.Topology) {
		return errForbidden
	}
	out.State, out.Epoch, out.AssignmentEpoch = d.State, d.Epoch, d.AssignmentEpoch
	out.ErrorMessage, out.AssignorName = nullable(d.Problem), new(streams.Assignor)
	out.Topology = &kmsg.StreamsGroupDescribeResponseGroupTopology{
		Epoch: d.Topology.Epoch, Subtopologies: mapList(d.Subtopologies, describeSubtopology),
	}
	for i := range d.Members {
		out.Members = append(out.Members, describeStreamsMember(&d.Members[i], d.Topology.Epoch))
	}
	if req.IncludeAuthorizedOperations {
		out.AuthorizedOperations = groupOperations(c.caller(), out.Group)
	}
	if req.IncludeTopologyDescription {
		out.TopologyDescriptionStatus = topologyDescriptionNotStored
	}
	return nil
}

func describeSubtopology(s streams.Subtopology) kmsg.StreamsGroupDescribeResponseGroupTopologySubtopology {
	return kmsg.StreamsGroupDescribeResponseGroupTopologySubtopology{
		SubtopologyID: s.ID, SourceTopics: s.Sources, RepartitionSinkTopics: s.RepartitionSinks,
		StateChangelogTopics:    mapList(s.Changelogs, fromInternalTopic),
		RepartitionSourceTopics: mapList(s.RepartitionSources, fromInternalTopic),
	}
}

func describeStreamsMember(m *streams.MemberDescription, epoch int32) kmsg.StreamsGroupDescribeResponseGroupMember {
	out := kmsg.StreamsGroupDescribeResponseGroupMember{
		MemberID: m.ID, MemberEpoch: m.Epoch, InstanceID: nullable(m.InstanceID), RackID: nullable(m.RackID),
		ClientID: m.ClientID, ClientHost: m.ClientHost, TopologyEpoch: epoch, ProcessID: m.ProcessID,
		TaskOffsets: mapList(m.Offsets, fromTaskOffset), TaskEndOffsets: mapList(m.EndOffsets, fromTaskOffset),
		Assignment: fromAssignment(m.Assigned), TargetAssignment: fromAssignment(m.Target),
		ClientTags: mapList(m.Tags, func(t streams.KeyValue) kmsg.StreamsGroupDescribeResponseGroupMemberClientTag {
			return kmsg.StreamsGroupDescribeResponseGroupMemberClientTag{Key: t.Key, Value: t.Value}
		}),
	}
	if e := m.Endpoint; e != nil {
		out.UserEndpoint = &kmsg.StreamsGroupDescribeResponseGroupMemberUserEndpoint{Host: e.Host, Port: e.Port}
	}
	return out
}
