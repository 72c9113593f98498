package kafka

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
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

// shareOffsets returns a sorted row for each partition of the share group's topics that the user may describe.
func (c *Client) shareOffsets(ctx context.Context, group string) ([]GroupOffset, error) {
	described, err := c.Admin.DescribeShareGroupOffsets(ctx, group)
	if err = cmp.Or(err, described[group].Err); err != nil {
		return nil, Wrap("read the offsets of share group "+group, err, "")
	}
	offsets := map[Partition]kadm.ShareOffset{}
	for topic, partitions := range described[group].Offsets {
		for index, o := range partitions {
			offsets[Partition{topic, index}] = o
		}
	}
	if len(offsets) == 0 { // LogRanges would request every topic
		return nil, nil
	}
	ranges, err := c.LogRanges(ctx, TopicsOf(offsets))
	if err != nil {
		return nil, err
	}
	var out []GroupOffset
	for _, key := range SortedPartitions(offsets) {
		o := offsets[key]
		r := GroupOffset{Topic: key.Topic, Partition: key.Index, Committed: o.StartOffset, Start: -1, End: -1}
		if o.Err != nil {
			r.Error = o.Err.Error()
		}
		r.setLogRange(LookupLogRange(ranges, key))
		r.Lag = o.Lag // records after the start offset may be finished, so only the broker knows the lag
		out = append(out, r)
	}
	return out, nil
}

// DetachDeletedQueue removes topic from a share group after the group's queue on it was deleted, and deletes the group
// if it has no other queue. It does nothing if the group is of another type, has members, or has a queue on topic
// again.
func (c *Client) DetachDeletedQueue(ctx context.Context, group, topic string) error {
	found := map[string]Group{}
	err := c.addShareGroups(ctx, found, []string{group})
	if g := found[group]; err != nil || !g.IsShare() || len(g.Members) > 0 {
		return err
	}
	described, err := c.Admin.DescribeShareGroupOffsets(ctx, group)
	if err = cmp.Or(err, described[group].Err); err != nil {
		return Wrap("read the offsets of share group "+group, err, "")
	}
	queues := map[string]bool{}
	for name, partitions := range described[group].Offsets {
		for _, o := range partitions {
			if o.Err != nil || o.StartOffset >= 0 {
				queues[name] = true
			}
		}
	}
	switch {
	case queues[topic]:
		return nil
	case len(queues) == 0:
		_, err = c.Admin.DeleteGroup(ctx, group)
	default:
		// The result for the topic is an error if the group has never used it, which is fine.
		_, err = c.Admin.DeleteShareGroupOffsets(ctx, group, topic)
	}
	if err != nil {
		return Wrap("update share group "+group, err, "")
	}
	return nil
}

// ShareConsumers counts the members of a share group that subscribe to topic. It finds none if the user may not
// describe the group, which is normal for a user of the native protocol.
func (c *Client) ShareConsumers(ctx context.Context, group, topic string) (n int, _ error) {
	if !c.SupportsAPI(ctx, keyShareGroupDescribe) {
		return 0, ctx.Err()
	}
	described, err := c.Admin.DescribeShareGroups(ctx, group)
	err = cmp.Or(err, described[group].Err)
	if errors.Is(err, kerr.GroupIDNotFound) || errors.Is(err, kerr.GroupAuthorizationFailed) {
		return 0, nil
	}
	for _, m := range described[group].Members {
		if slices.Contains(m.SubscribedTopicNames, topic) {
			n++
		}
	}
	return n, Wrap("look up group "+group, err, "")
}

// QueueTopics returns the topics whose queues are deleted with a group. Only a share group has any.
func (c *Client) QueueTopics(ctx context.Context, group string) ([]string, error) {
	found := map[string]Group{}
	if err := c.addShareGroups(ctx, found, []string{group}); err != nil || !found[group].IsShare() {
		return nil, err
	}
	described, err := c.Admin.DescribeShareGroupOffsets(ctx, group)
	return slices.Sorted(maps.Keys(described[group].Offsets)),
		Wrap("read the offsets of share group "+group, cmp.Or(err, described[group].Err), "")
}
