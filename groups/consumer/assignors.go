package consumer

import (
	"cmp"
	"slices"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

const (
	uniformAssignor = "uniform"
	rangeAssignor   = "range"
)

// share is a member's part of the assignment that is being computed.
type share struct {
	member *Member
	load   int // number of partitions
	target Partitions
}

// topicPlan is the assignment of one topic.
type topicPlan struct {
	id          ids.TopicID
	subscribers []*share
	owners      []*share // by partition; nil if unassigned
}

func (t *topicPlan) move(partition int, to *share) {
	if from := t.owners[partition]; from != nil {
		from.load--
	}
	t.owners[partition] = to
	to.load++
}

func (t *topicPlan) leastLoaded() *share {
	return slices.MinFunc(t.subscribers, func(a, b *share) int { return a.load - b.load })
}

// assign computes the members' new targets. It reorders members.
func assign(assignor string, members []*Member, topics map[string]roster.Topic) []share {
	// A static member keeps its position, and so its ranges, when its member ID changes.
	slices.SortStableFunc(members, func(a, b *Member) int { return cmp.Compare(a.InstanceID, b.InstanceID) })
	shares, plans := currentPlans(members, topics)
	if assignor == rangeAssignor {
		assignRanges(plans)
	} else {
		assignUniformly(plans, len(members))
	}
	slices.SortFunc(plans, func(a, b *topicPlan) int { return a.id.Compare(b.id) })
	for _, t := range plans {
		for p, s := range t.owners {
			s.target = append(s.target, ids.ShardID{Topic: t.id, Partition: int32(p)})
		}
	}
	return shares
}

// currentPlans returns the part of the members' targets that is still valid.
func currentPlans(members []*Member, topics map[string]roster.Topic) (shares []share, plans []*topicPlan) {
	shares = make([]share, len(members))
	byID := map[ids.TopicID]*topicPlan{}
	for i, m := range members {
		s := &shares[i]
		s.member = m
		for _, name := range m.names() {
			topic, ok := topics[name]
			if !ok {
				continue
			}
			t := byID[topic.ID]
			if t == nil {
				t = &topicPlan{id: topic.ID, owners: make([]*share, topic.Partitions)}
				byID[t.id], plans = t, append(plans, t)
			}
			t.subscribers = append(t.subscribers, s)
		}
		for _, p := range m.Target {
			t := byID[p.Topic]
			if subscribed := t != nil && t.subscribers[len(t.subscribers)-1] == s; subscribed &&
				int(p.Partition) < len(t.owners) {
				t.move(int(p.Partition), s)
			}
		}
	}
	return shares, plans
}

// assignRanges gives each subscriber a contiguous range of each topic. Topics with the same subscribers and partition
// count are divided identically.
func assignRanges(plans []*topicPlan) {
	for _, t := range plans {
		size, extra := len(t.owners)/len(t.subscribers), len(t.owners)%len(t.subscribers)
		for i, s := range t.subscribers {
			for p := i*size + min(i, extra); p < (i+1)*size+min(i+1, extra); p++ {
				t.move(p, s)
			}
		}
	}
}

// assignUniformly balances the members' partition counts. If all members have the same subscription, the counts
// differ by at most one and the fewest possible partitions move.
func assignUniformly(plans []*topicPlan, members int) {
	// Start with the topics that have the fewest candidates.
	slices.SortStableFunc(plans, func(a, b *topicPlan) int { return len(a.subscribers) - len(b.subscribers) })
	total := 0
	for _, t := range plans {
		total += len(t.owners)
		for p, owner := range t.owners {
			if owner == nil {
				t.move(p, t.leastLoaded())
			}
		}
	}
	// Take from members above the average first, so that no member both loses and gains partitions.
	shed(plans, total/members+1)
	shed(plans, total/members)
	const maxPasses = 16 // only unequal subscriptions need any
	for range maxPasses {
		if !shed(plans, 0) {
			return
		}
	}
}

// shed moves partitions away from members that have more than keep, wherever that improves the balance. It takes
// one partition of each topic in turn, so that a new member does not receive a whole topic.
func shed(plans []*topicPlan, keep int) (moved bool) {
	next := make(map[*topicPlan]int, len(plans))
	for active := slices.Clone(plans); len(active) > 0; {
		remaining := active[:0]
		for _, t := range active {
			to := t.leastLoaded()
			i := slices.IndexFunc(t.owners[next[t]:], func(s *share) bool { return s.load > max(keep, to.load+1) })
			if i >= 0 {
				t.move(next[t]+i, to)
				next[t] += i + 1
				remaining, moved = append(remaining, t), true
			}
		}
		active = remaining
	}
	return moved
}
