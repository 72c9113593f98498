package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
)

// DescribeGroups, versions 0 to 6.
//
//	1  throttle_time_ms
//	3  authorized operations
//	4  group instance ids
//	5  flexible
//	6  GROUP_ID_NOT_FOUND and a message for an unknown group; earlier versions report state Dead
//
// The protocol and the members' metadata and assignments are returned only for a stable group.
//
// Differences from Kafka: a duplicate group is described once, so that a request cannot amplify the response.
// Authorized operations never include config operations.

// stateDead is the state reported for a group that does not exist.
const stateDead = "Dead"

func handleDescribeGroups(c *call) {
	req := c.req.(*kmsg.DescribeGroupsRequest)
	resp := c.emptyResponse().(*kmsg.DescribeGroupsResponse)
	resp.Groups = make([]kmsg.DescribeGroupsResponseGroup, 0, len(req.Groups))
	seen := make(map[string]struct{}, len(req.Groups))
	for _, name := range req.Groups {
		if _, duplicate := seen[name]; duplicate {
			continue
		}
		seen[name] = struct{}{}
		out := c.describeGroup(name)
		if out.AuthorizedOperations = noOperations; req.IncludeAuthorizedOperations && out.ErrorCode == 0 {
			out.AuthorizedOperations = groupOperations(c.caller(), name)
		}
		resp.Groups = append(resp.Groups, out)
	}
	c.reply(resp)
}

func (c *call) describeGroup(name string) kmsg.DescribeGroupsResponseGroup {
	out := kmsg.NewDescribeGroupsResponseGroup()
	out.Group = name
	out.Members = []kmsg.DescribeGroupsResponseGroupMember{}
	key, err := c.authorizeGroup(name, broker.GroupDescribe)
	if err != nil {
		out.ErrorCode, out.ErrorMessage = c.groupErrorFields(name, err)
		return out
	}
	d, err := c.srv.opts.Groups.Describe(key)
	if errcode.Of(err) == errcode.GroupIDNotFound {
		out.State = stateDead
		if c.version >= 6 {
			out.ErrorCode, out.ErrorMessage = c.groupErrorFields(name, err)
		}
		return out
	}
	if err != nil {
		out.ErrorCode, out.ErrorMessage = c.groupErrorFields(name, err)
		return out
	}
	out.State, out.ProtocolType, out.Protocol = d.State, d.ProtocolType, d.Protocol
	for i := range d.Members {
		from := &d.Members[i]
		m := kmsg.NewDescribeGroupsResponseGroupMember()
		m.MemberID, m.InstanceID, m.ClientID, m.ClientHost = from.MemberID, nullable(from.InstanceID), from.ClientID,
			from.ClientHost
		m.ProtocolMetadata, m.MemberAssignment = from.Metadata, from.Assignment
		out.Members = append(out.Members, m)
	}
	return out
}
