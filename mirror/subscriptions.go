package mirror

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/metadata"
)

// Most clients commit only in partitions from which they have read a record. A group can therefore run on the source
// without an offset in a quiet partition. With "latest", it would skip the records that arrive while it moves.

// readSubscriptions sets the topics of the groups that may have members. After an error, a group's topics are
// known only from its offsets.
func readSubscriptions(
	ctx context.Context, c *client, admin *kadm.Client, listed kadm.ListedGroups, found map[string]*sourceGroup,
) {
	ctx, cancel := c.clock.WithTimeout(ctx, groupsTimeout)
	defer cancel()
	var classic, consumer, share []string
	streams := map[int32][]string{} // by coordinator
	for name, g := range found {
		switch idle := g.hasState && !g.active; {
		case idle || g.err != nil || !g.listed:
		case g.share:
			share = append(share, name)
		case listed[name].ProtocolType == "streams": // KIP-1071
			streams[listed[name].Coordinator] = append(streams[listed[name].Coordinator], name)
		case listed[name].ProtocolType != "consumer":
		case strings.EqualFold(listed[name].GroupType, "consumer"): // KIP-848
			consumer = append(consumer, name)
		default:
			classic = append(classic, name)
		}
	}
	for chunk := range slices.Chunk(classic, groupsPerRequest) {
		described, _ := admin.DescribeGroups(ctx, chunk...)
		for _, name := range chunk {
			d := described[name]
			found[name].subscribed = d.JoinTopics()
		}
	}
	for chunk := range slices.Chunk(consumer, groupsPerRequest) {
		described, _ := admin.DescribeConsumerGroups(ctx, chunk...)
		for _, name := range chunk {
			d := described[name]
			found[name].subscribed = append(d.SubscribedTopics(), d.AssignedPartitions().Topics()...)
		}
	}
	for chunk := range slices.Chunk(share, groupsPerRequest) {
		described, _ := admin.DescribeShareGroups(ctx, chunk...)
		for _, name := range chunk {
			d := described[name]
			found[name].subscribed = d.SubscribedTopics()
		}
	}
	for coordinator, names := range streams {
		for chunk := range slices.Chunk(names, groupsPerRequest) {
			req := &kmsg.StreamsGroupDescribeRequest{Groups: chunk}
			if resp, err := req.RequestWith(ctx, c.Broker(int(coordinator))); err == nil {
				setStreamsInputs(resp, found)
			}
		}
	}
}

// setStreamsInputs sets the topics of the Streams groups that have members. They commit no offsets in changelogs.
func setStreamsInputs(resp *kmsg.StreamsGroupDescribeResponse, found map[string]*sourceGroup) {
	for _, d := range resp.Groups {
		g := found[d.Group]
		if g == nil || d.Topology == nil || len(d.Members) == 0 {
			continue
		}
		for _, s := range d.Topology.Subtopologies {
			g.subscribed = append(g.subscribed, s.SourceTopics...)
			for _, t := range s.RepartitionSourceTopics {
				g.subscribed = append(g.subscribed, t.Topic)
			}
		}
	}
}

// remember keeps the topics of a group whose members have left, as they do just before they move. before may be nil.
func (g *sourceGroup) remember(before *sourceGroup) {
	g.lastSubscribed = g.subscribed
	mayExist := g.listed || g.err != nil
	if len(g.subscribed) == 0 && before != nil && mayExist {
		g.lastSubscribed = before.lastSubscribed
	}
}

// running reports whether g has members on the source.
func (g *sourceGroup) running() bool { return g.active || len(g.subscribed) > 0 }

// uncommitted returns the partitions of a group's topics in which it has no offset, in order.
func (g *sourceGroup) uncommitted(usable map[string]*metadata.Topic) (list []topicPartition) {
	if g.err != nil {
		return nil
	}
	topics := slices.Clone(g.lastSubscribed)
	if len(topics) == 0 {
		for tp := range g.offsets {
			topics = append(topics, tp.topic)
		}
	}
	slices.Sort(topics)
	for _, name := range slices.Compact(topics) {
		for tp := (topicPartition{topic: name}); usable[name] != nil && usable[name].WasCopied(tp.partition); tp.partition++ {
			_, hasOffset := g.offsets[tp]
			_, hasQueue := g.queues[tp]
			if sharesQueue := g.share && hasQueue; !hasOffset && !sharesQueue {
				list = append(list, tp)
			}
		}
	}
	return list
}

// isEmpty reports whether a partition of t has no record below its end, or below its stop offset once it has one.
func (snap *sourceSnapshot) isEmpty(t *metadata.Topic, tp topicPartition) bool {
	if !t.ReadOnly() {
		// The source's start proves nothing any more, because the topic has its own retention here.
		return t.StopOffset(tp.partition) <= t.Mirror.Shards[tp.partition].Accounted
	}
	start, known := snap.starts[tp]
	return known && start == snap.ends[tp]
}

// startingOffsets returns the oldest offset of each partition in which g has none. The group's position there is
// unknown, and so is its auto.offset.reset, so no later offset is sure to skip nothing.
func (snap *sourceSnapshot) startingOffsets(g *sourceGroup, usable map[string]*metadata.Topic) (list []copiedOffset) {
	for _, tp := range g.uncommitted(usable) {
		t := usable[tp.topic]
		shard := t.Shard(tp.partition)
		start, known := snap.starts[tp]
		// An offset below the start here would be out of range, and the group would go to the end after all.
		start = max(start, snap.localEnds[shard].Start, t.Mirror.Shards[tp.partition].Accounted)
		switch {
		case snap.lacksQueue(g, tp) && (!snap.isEmpty(t, tp) || t.InMirrorState(metadata.Mirroring)):
		case t.ReadOnly():
			list = append(list, copiedOffset{Shard: shard, Offset: min(start, snap.ends[tp])})
		case known || snap.isEmpty(t, tp):
			list = append(list, copiedOffset{Shard: shard, Offset: min(start, t.StopOffset(tp.partition))})
		}
	}
	return list
}

// lacksQueue reports whether a Felix source has no queue for the share group g in a partition without an offset. It may
// have been deleted there, and must not repeat its jobs here.
func (snap *sourceSnapshot) lacksQueue(g *sourceGroup, tp topicPartition) bool {
	_, isFelix := snap.queues[tp.topic]
	return g.share && isFelix
}

// groupRisks describes the groups that have no offset in a partition with records. It includes those that were never
// seen running, because a new tracker cannot tell them from groups that have just stopped in order to move.
func (snap *sourceSnapshot) groupRisks(usable map[string]*metadata.Topic) (risks []note) {
	var seen, others []string
	for _, name := range slices.Sorted(maps.Keys(snap.groups)) {
		if g := snap.groups[name]; g.running() || len(g.lastSubscribed) > 0 {
			seen = append(seen, name)
		} else {
			others = append(others, name)
		}
	}
	// Only the first risks are shown, and abandoned groups must not displace the running ones.
	for _, name := range slices.Concat(seen, others) {
		g, reported := snap.groups[name], ""
		for _, tp := range g.uncommitted(usable) {
			t := usable[tp.topic]
			if tp.topic == reported || !t.Copying() || snap.isEmpty(t, tp) || snap.lacksQueue(g, tp) {
				continue
			}
			reported = tp.topic
			risks = append(risks, note{Topic: tp.topic, Text: fmt.Sprintf("group %.200q has no offset in %v, so it "+
				"starts at the oldest record here, and may repeat records: to avoid that, commit one on the source, or "+
				"add the group to --exclude-groups and delete it here", name, tp)})
		}
	}
	return risks
}

// forgottenGroups describes the groups that have not run since this tracker began. Only an earlier one can have seen
// their subscriptions, so groupRisks misses a topic in which they have no offset at all.
func (snap *sourceSnapshot) forgottenGroups(since time.Time) []note {
	var names []string
	for name, g := range snap.groups {
		if g.listed && !g.running() && len(g.lastSubscribed) == 0 {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []note{{Text: fmt.Sprintf("groups that have not run on the source since %s: %d, such as %.200q; if one "+
		"reads a topic in which it has no offset, move it before its producers",
		since.UTC().Format(time.RFC3339), len(names), slices.Min(names))}}
}

// plainNames returns the patterns that are meant as a name. Users rarely escape its dots.
func plainNames(patterns []string) (names []string) {
	for _, expr := range patterns {
		if name := strings.ReplaceAll(expr, `\.`, "."); !strings.ContainsAny(name, `\+*?()|[]{}^$`) {
			names = append(names, name)
		}
	}
	return names
}

// checkNewGroups returns a warning if the source denies groups that do not exist. The mirror cannot tell those from
// groups whose offsets it may not read.
func checkNewGroups(ctx context.Context, c *client, m *metadata.Mirror) string {
	const name = "felix-mirror-probe"
	if selected, _ := selectNames(ctx, m.Groups, m.ExcludeGroups, []string{name}); !selected[name] {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	// Any broker checks the permission. Looking for the coordinator could create the source's offsets topic.
	for _, b := range c.DiscoveredBrokers() {
		resp, err := (&kmsg.DescribeGroupsRequest{Groups: []string{name}}).RequestWith(ctx, b)
		if err != nil || len(resp.Groups) != 1 {
			continue
		}
		if resp.Groups[0].ErrorCode != kerr.GroupAuthorizationFailed.Code {
			break
		}
		return "the source's user may not describe every group, so a new group that reads a mirrored topic here " +
			"waits until the mirror is removed: list the groups to copy with felixctl mirror set " + m.Name + " --groups"
	}
	return ""
}
