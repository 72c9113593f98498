package controller

import (
	"cmp"
	"math"
	"slices"

	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// setTarget makes p's leader change the replica set to target. A change of order alone takes effect at once.
func setTarget(p *metadata.Partition, target []ids.BrokerID) {
	p.SetTarget(target)
	finishTarget(p)
}

// growCoordinatorTopic replicates the groups or transactions topic once there are enough brokers.
func growCoordinatorTopic(b *metadata.Builder, t *metadata.Topic) {
	m := b.Current()
	if m.PlacementPaused() || t.ReplicationFactor >= metadata.GroupsReplicationFactor ||
		len(availableOnly(candidates(m, t.ID, nil))) < metadata.GroupsReplicationFactor {
		return
	}
	next := new(*t)
	setFactor(next, metadata.GroupsReplicationFactor)
	addReplicas(m, next)
	b.ReplaceTopic(t, next)
}

// setFactor changes the replication factor of t, which must be a copy. The consistency level follows, unless it was set
// explicitly or t is a native stream, whose default does not depend on the factor.
func setFactor(t *metadata.Topic, factor int) {
	if factor != t.ReplicationFactor && t.Overrides[metadata.ConfigConsistency] == "" && (t.KafkaSemantics || t.Internal) {
		setConsistency(t, metadata.ConsistencyDefault.Resolve(factor))
	}
	t.ReplicationFactor = factor
}

// checkFactorChange validates a request to change the replication factor of a stream or cache.
func checkFactorChange(m *metadata.Image, durable bool, from, to int) error {
	switch {
	case to == from:
		return nil
	case !durable:
		return errcode.New(errcode.InvalidRequest, "in-memory streams and caches are not replicated")
	case to < from:
		return errcode.Newf(errcode.InvalidRequest, "the replication factor is %d and can only be raised", from)
	}
	_, err := eligible(candidates(m, ids.TopicID{}, nil), to)
	return err
}

// raiseFactor raises the replication factor of t, which must be a copy. The planner adds the replicas, because only
// it knows where they fit.
func raiseFactor(m *metadata.Image, t *metadata.Topic, factor int) error {
	if err := checkFactorChange(m, t.Durable, t.ReplicationFactor, factor); err != nil || factor == t.ReplicationFactor {
		return err
	}
	setFactor(t, factor)
	return nil
}

// addReplicas gives a target to the shards of t, which must be a copy, that have too few replicas.
func addReplicas(m *metadata.Image, t *metadata.Topic) {
	brokers := candidates(m, t.ID, t.Partitions)
	t.Partitions = slices.Clone(t.Partitions)
	for i := range t.Partitions {
		p := &t.Partitions[i]
		if target := extendSet(m, brokers, p.Planned(), t.ReplicationFactor); target != nil {
			setTarget(p, target)
			p.Version++
		}
	}
}

// extendSet returns set with up to factor members, or nil if no broker can be added.
func extendSet(m *metadata.Image, brokers []*candidate, set []ids.BrokerID, factor int) []ids.BrokerID {
	available := availableOnly(brokers)
	target := addFollowers(m, available, slices.Clone(set), factor)
	if len(target) == len(set) {
		// Choosing a leader for a set that does not grow could reorder what an operator has assigned.
		return nil
	}
	// Choose the preferred leader again, so that new brokers get their share.
	for _, c := range brokers {
		if c.broker == set[0] {
			c.topic.Leaders--
			c.total.Leaders--
		}
	}
	var members []*candidate // in the order of target, so that a tie changes nothing
	for _, b := range target {
		if i := slices.IndexFunc(available, func(c *candidate) bool { return c.broker == b }); i >= 0 {
			members = append(members, available[i])
		}
	}
	leader := slices.MinFunc(members, compareAsLeader)
	leader.topic.Leaders++
	leader.total.Leaders++
	return placement.Prefer(target, leader.broker)
}

func (s *state) reassignPartitions(b *metadata.Builder, c metadata.ReassignPartitions) []metadata.ItemResult {
	e := newPartitionEditor(b)
	items := make([]metadata.ItemResult, len(c.Changes))
	for i, r := range c.Changes {
		items[i].Err = e.edit(r.Topic, r.Partition, func(t *metadata.Topic, p *metadata.Partition) error {
			move := metadata.ShardMove{To: r.Replicas, Reason: metadata.MoveOperator, Pin: true}
			if r.Replicas == nil {
				if !p.Moving() {
					return errcode.New(errcode.NoReassignmentInProgress, "the partition is not being reassigned")
				}
				move.To, move.Reason = p.Origin(), metadata.MoveRollback
			}
			if err := cmp.Or(e.checkTarget(t, p, move.To), s.checkPairTarget(t, p, move.To)); err != nil {
				return err
			}
			startMove(p, move)
			return nil
		})
	}
	for _, t := range e.copies {
		deriveFactor(t)
	}
	e.flush()
	return items
}

// deriveFactor sets the replication factor of t, which must be a copy, to the size of its smallest planned set.
func deriveFactor(t *metadata.Topic) {
	smallest := slices.MinFunc(t.Partitions,
		func(a, b metadata.Partition) int { return cmp.Compare(len(a.Planned()), len(b.Planned())) })
	setFactor(t, len(smallest.Planned()))
}

func (e *partitionEditor) checkTarget(t *metadata.Topic, p *metadata.Partition, target []ids.BrokerID) error {
	switch {
	case !t.Durable:
		return errcode.New(errcode.InvalidReplicaAssignment, "an in-memory stream cannot be reassigned")
	case len(target) == 0, len(target) > math.MaxInt16:
		return errcode.Newf(errcode.InvalidReplicaAssignment, "a partition cannot have %d replicas", len(target))
	}
	for i, b := range target {
		if slices.Contains(target[:i], b) {
			return errcode.Newf(errcode.InvalidReplicaAssignment, "broker %d is listed twice", b)
		}
		// A new member must be able to copy the records and to keep them. A current replica may stay in any state.
		if (!e.live(b) || e.node(b).Draining) && !slices.Contains(p.Replicas, b) {
			return errcode.Newf(errcode.InvalidReplicaAssignment, "broker %d is not live, or is draining", b)
		}
	}
	if !e.viable(p, target) {
		return errcode.New(errcode.InvalidReplicaAssignment, notViable)
	}
	return nil
}
