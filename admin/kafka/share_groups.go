package kafka

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
)

// GroupTypeShare is the type of a share group (KIP-932). Its positions are those of the queues with its name.
const GroupTypeShare = "share"

// IsShare reports whether the group is a share group.
func (v Group) IsShare() bool { return v.Type == GroupTypeShare }

// addShareGroups adds to out the share groups among the names that it lacks.
func (c *Client) addShareGroups(ctx context.Context, out map[string]Group, names []string) error {
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return out[name].Type != "" })
	if len(names) == 0 || !c.SupportsAPI(ctx, keyShareGroupDescribe) {
		return nil
	}
	described, err := c.Admin.DescribeShareGroups(ctx, names...)
	if err != nil {
		return Wrap("look up "+FormatGroupNames(names), err, "")
	}
	for name, g := range described {
		// Kafka advertises the API even if share groups are disabled.
		if errors.Is(g.Err, kerr.GroupIDNotFound) || errors.Is(g.Err, kerr.UnsupportedVersion) {
			continue
		}
		if g.Err != nil {
			return Wrap("look up group "+name, g.Err, "")
		}
		v := Group{
			Name: name, State: g.GroupState, Type: GroupTypeShare, ProtocolType: GroupTypeShare, Protocol: g.Assignor,
			Coordinator: coordinatorOf(g.Coordinator), Members: make([]GroupMember, len(g.Members)),
		}
		for i, m := range g.Members {
			v.Members[i] = GroupMember{
				MemberID: m.MemberID, ClientID: m.ClientID, Host: m.ClientHost, Partitions: partitionsOf(m.Assignment),
			}
		}
		out[name] = v
	}
	return nil
}
