package controller

import (
	"cmp"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// partitionEditor changes partitions of a builder, copying the partition array of each topic only once.
type partitionEditor struct {
	b       *metadata.Builder
	copies  map[ids.TopicID]*metadata.Topic
	leaders map[ids.BrokerID]int // change in the number of shards that each broker leads
}

func newPartitionEditor(b *metadata.Builder) *partitionEditor {
	return &partitionEditor{b: b, copies: map[ids.TopicID]*metadata.Topic{}, leaders: map[ids.BrokerID]int{}}
}

// topic returns the edited version of a topic, which must have the given partition.
func (e *partitionEditor) topic(id ids.TopicID, partition int32) (*metadata.Topic, error) {
	t := e.copies[id]
	if t == nil {
		t = e.b.Current().TopicByID(id)
	}
	if t == nil || partition < 0 || int(partition) >= len(t.Partitions) {
		return nil, errcode.Newf(errcode.UnknownShard, "shard %d of topic %s does not exist", partition, id)
	}
	return t, nil
}

// set replaces partition i of t.
func (e *partitionEditor) set(t *metadata.Topic, i int, p metadata.Partition) {
	next := e.copies[t.ID]
	if next == nil {
		next = new(*t)
		next.Partitions = slices.Clone(t.Partitions)
		e.copies[t.ID] = next
	}
	e.leaders[next.Partitions[i].Leader]--
	e.leaders[p.Leader]++
	next.Partitions[i] = p
}

// edit calls change with a copy of one partition. If it succeeds, the copy becomes the partition's next version.
func (e *partitionEditor) edit(id ids.TopicID, i int32, change func(*metadata.Topic, *metadata.Partition) error) error {
	t, err := e.topic(id, i)
	if err != nil {
		return err
	}
	p := t.Partitions[i]
	if err := change(t, &p); err != nil {
		return err
	}
	p.Version++
	e.set(t, int(i), p)
	return nil
}

// editAll calls change with a copy of each partition, in a deterministic order, and flushes those that it modifies.
func (e *partitionEditor) editAll(change func(*metadata.Topic, *metadata.Partition)) {
	var p metadata.Partition
	for _, t := range e.b.Current().SortedTopics() {
		for i := range t.Partitions {
			p = t.Partitions[i]
			if change(t, &p); !p.Equal(&t.Partitions[i]) {
				p.Version++
				e.set(t, i, p)
			}
		}
	}
	e.flush()
}

// flush stores the edited topics in the builder.
func (e *partitionEditor) flush() {
	for id, t := range e.copies {
		e.b.ReplaceTopic(e.b.Current().TopicByID(id), t)
	}
	clear(e.copies)
	clear(e.leaders)
}

// node returns a broker's registration, or the zero Node.
func (e *partitionEditor) node(b ids.BrokerID) metadata.Node {
	n, _ := e.b.Current().Node(b)
	return n
}

// with returns a set that also contains b. Like filter and without, it does not modify its argument.
func with(set []ids.BrokerID, b ids.BrokerID) []ids.BrokerID {
	if slices.Contains(set, b) {
		return set
	}
	return append(slices.Clip(set), b)
}

func filter(set []ids.BrokerID, keep func(ids.BrokerID) bool) (out []ids.BrokerID) {
	for _, b := range set {
		if keep(b) {
			out = append(out, b)
		}
	}
	return out
}

func without(set []ids.BrokerID, drop ...ids.BrokerID) []ids.BrokerID {
	return filter(set, func(b ids.BrokerID) bool { return !slices.Contains(drop, b) })
}

func intersect(set, other []ids.BrokerID) []ids.BrokerID {
	return filter(set, func(b ids.BrokerID) bool { return slices.Contains(other, b) })
}

// startTerm begins a shard's next term by naming the leader of a new epoch.
func startTerm(p *metadata.Partition, leader ids.BrokerID) {
	if leader != p.Leader {
		// The flag describes the old leader. If the successor inherited it, it could serve without the records that only
		// replaced replicas had.
		p.SetLeaderComplete(false)
	}
	p.Epoch++
	p.Leader, p.TermStart = leader, p.Epoch
	p.SetLagging(without(p.Lagging(), leader))
	p.SetWithdrawn(without(p.Withdrawn(), leader))
}

func alterPartitions(b *metadata.Builder, c metadata.AlterPartitions) []metadata.ItemResult {
	e := newPartitionEditor(b)
	items := make([]metadata.ItemResult, len(c.Changes))
	for i := range c.Changes {
		change := &c.Changes[i]
		items[i].Err = e.edit(change.Topic, change.Partition, func(t *metadata.Topic, p *metadata.Partition) error {
			if err := e.checkChange(c.Broker, p, change); err != nil {
				return err
			}
			if !t.Durable && change.Leader != p.Leader {
				return e.relocate(p, change.Leader)
			}
			applyChange(t, p, change)
			e.expireDirectories(t, p)
			if change.Leader != c.Broker && t.AwaitsDirectory(p) {
				return errOnlyCopy // the successor could not start its term
			}
			return nil
		})
	}
	e.flush()
	return items
}

func (e *partitionEditor) checkChange(from ids.BrokerID, p *metadata.Partition, c *metadata.PartitionChange) error {
	added, removed := without(c.Replicas, p.Replicas...), without(p.Replicas, c.Replicas...)
	switch {
	case p.Leader != from:
		return errcode.Newf(errcode.NotLeader, "broker %d does not lead the shard", from)
	// A delayed request could otherwise reinstate a follower that has since been withdrawn, and lacks committed records.
	case p.Version != c.Version:
		return errcode.Newf(errcode.InvalidUpdateVersion, "the assignment has version %d, not %d", p.Version, c.Version)
	// The sets may differ by one member, so that any majority of the old one overlaps any majority of the new one. The
	// second condition rejects duplicates, which would count twice. The third requires a step toward the target.
	case len(added)+len(removed) > min(1, len(p.Target())),
		len(c.Replicas) != len(p.Replicas)+len(added)-len(removed),
		len(without(added, p.Target()...))+len(intersect(removed, p.Target())) > 0:
		return errcode.Newf(errcode.InvalidReplicaAssignment, "%v is not one step from %v to %v",
			c.Replicas, p.Replicas, p.Target())
	case !slices.Contains(c.Replicas, c.Leader):
		return errcode.Newf(errcode.InvalidReplicaAssignment, "leader %d is not a replica", c.Leader)
	case c.Leader != from && !c.NewTerm:
		return errcode.New(errcode.InvalidRequest, "a handover must start a new term")
	case c.Leader != from && !e.node(c.Leader).Available():
		return errcode.Newf(errcode.EligibleLeadersNotAvailable, "broker %d is not available", c.Leader)
	}
	return nil
}

// applyChange applies a change that has passed checkChange.
func applyChange(t *metadata.Topic, p *metadata.Partition, c *metadata.PartitionChange) {
	newEpoch := len(c.Replicas) != len(p.Replicas)
	if newEpoch {
		p.Replicas = slices.Clone(c.Replicas)
		p.SetAbandoned(without(p.Abandoned(), p.Replicas...))
	}
	finishTarget(p)
	p.SetLagging(intersect(c.Lagging, p.Replicas))
	p.SetWithdrawn(intersect(c.Withdrawn, p.Replicas))
	// The leader has found that these lack records which they had acknowledged. It cannot tell whether those were synced.
	forgetful := without(c.Recovering, p.Recovering()...)
	p.SetRecovering(intersect(c.Recovering, p.Replicas))
	keepReplaced(p, p.Recovering())
	markReplaced(p, forgetful...)
	if newEpoch && len(p.Replicas) == 2 && t.UsesQuorum(p) {
		// The former set may have committed records without the remaining follower.
		markReplaced(p, without(p.Replicas, c.Leader)...)
	}
	if c.AdoptConsistency && !c.NewTerm && p.Former() != metadata.ConsistencyDefault {
		// The leader commits under the former level until it sees this change. No follower can take over before the
		// leader has seen it and has vouched for that follower.
		p.SetFormer(metadata.ConsistencyDefault)
		newEpoch = true
		if followers := without(p.Replicas, p.Leader); t.CommitRule() == metadata.ConsistencyQuorum {
			p.SetRecovering(followers)
			markReplaced(p, p.Withdrawn()...) // commits under the former level did not wait for them
			p.SetWithdrawn(nil)
		} else {
			p.SetWithdrawn(followers)
		}
	}
	if c.NewTerm {
		startTerm(p, c.Leader)
	} else if newEpoch {
		p.Epoch++
	}
	if c.LeaderComplete {
		p.SetLeaderComplete(true)
	}
}

// finishTarget ends a change of the replica set once the set has the target's members.
func finishTarget(p *metadata.Partition) {
	if len(p.Target()) == len(p.Replicas) && len(without(p.Target(), p.Replicas...)) == 0 {
		p.Replicas = p.Target()
		p.SetTarget(nil)
	}
}

// setConsistency changes the level of t, which must be a copy.
func setConsistency(t *metadata.Topic, level metadata.Consistency) {
	former := t.CommitRule()
	t.Consistency = level
	deferCommitRule(t, former)
}

// deferCommitRule makes each replicated partition of t keep the former rule until its leader adopts t.CommitRule. With
// a single replica, all rules behave the same.
func deferCommitRule(t *metadata.Topic, former metadata.Consistency) {
	if former == t.CommitRule() || former == metadata.ConsistencyDefault {
		return
	}
	t.Partitions = slices.Clone(t.Partitions)
	for i := range t.Partitions {
		p := &t.Partitions[i]
		// If an earlier change is still pending, the leader commits under the rule from before that one.
		if p.SetFormer(cmp.Or(p.Former(), former)); p.Former() == t.CommitRule() || len(p.Replicas) == 1 {
			p.SetFormer(metadata.ConsistencyDefault)
		}
		p.Version++
	}
}
