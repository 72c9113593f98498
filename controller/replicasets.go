package controller

import (
	"cmp"
	"math"
	"slices"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// planned returns the replica set that p has or is changing to.
func planned(p *cluster.Partition) []ids.BrokerID {
	if len(p.Target()) > 0 {
		return p.Target()
	}
	return p.Replicas
}

// setTarget makes p's leader change the replica set to target. A change of order alone takes effect at once.
func setTarget(p *cluster.Partition, target []ids.BrokerID) {
	p.SetTarget(target)
	finishTarget(p)
}

// restoreReplicas plans new replicas for every shard that has too few, and replicates the groups topic once there are
// enough brokers.
func restoreReplicas(b *cluster.Builder) {
	m := b.Current()
	if m.PlacementPaused() {
		return
	}
	planner := newReplicaPlanner(m)
	for _, t := range m.SortedTopics() {
		next := t
		if t.ID == cluster.GroupsTopicID && t.ReplicationFactor < cluster.GroupsReplicationFactor &&
			len(availableOnly(candidates(m, t.ID, nil))) >= cluster.GroupsReplicationFactor {
			next = new(*t)
			setFactor(next, cluster.GroupsReplicationFactor)
		}
		if next = planner.fill(next); next != t {
			b.ReplaceTopic(t, next)
		}
	}
}

// setFactor changes the replication factor of t, which must be a copy. The consistency level follows, unless it was set
// explicitly or t is a native stream, whose default does not depend on the factor.
func setFactor(t *cluster.Topic, factor int) {
	if factor != t.ReplicationFactor && t.Overrides[cluster.ConfigConsistency] == "" && (t.CreatedByKafka || t.Internal) {
		setConsistency(t, cluster.ConsistencyDefault.Resolve(factor))
	}
	t.ReplicationFactor = factor
}

// checkFactorChange validates a request to change the replication factor of a stream or cache.
func checkFactorChange(m *cluster.Image, durable bool, from, to int) error {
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

// raiseFactor raises the replication factor of t, which must be a copy, and plans the new replicas.
func raiseFactor(m *cluster.Image, t *cluster.Topic, factor int) error {
	if err := checkFactorChange(m, t.Durable, t.ReplicationFactor, factor); err != nil || factor == t.ReplicationFactor {
		return err
	}
	setFactor(t, factor)
	*t = *newReplicaPlanner(m).fill(t)
	return nil
}

// replicaPlanner chooses additional replicas for existing shards.
type replicaPlanner struct {
	image *cluster.Image
	added map[ids.BrokerID]int // planned replicas, which Image.Load does not count
}

func newReplicaPlanner(m *cluster.Image) *replicaPlanner {
	return &replicaPlanner{image: m, added: map[ids.BrokerID]int{}}
}

// fill returns t, or a copy in which shards with too few replicas have a target. A removed node, or a learner that is
// down, stays in the set until there is a broker to replace it.
func (r *replicaPlanner) fill(t *cluster.Topic) *cluster.Topic {
	var brokers []*candidate
	next := t
	for i := range t.Partitions {
		p := &t.Partitions[i]
		lost := filter(planned(p), func(b ids.BrokerID) bool {
			n, _ := r.image.Node(b)
			return n.Removed || !n.Live && !slices.Contains(p.Replicas, b)
		})
		if !t.Durable || len(lost) == 0 && len(planned(p)) >= t.ReplicationFactor {
			continue
		}
		if brokers == nil {
			brokers = candidates(r.image, t.ID, t.Partitions)
			for _, c := range brokers {
				c.total.Replicas += r.added[c.broker]
			}
		}
		if target := r.target(brokers, planned(p), lost, t.ReplicationFactor); target != nil {
			if next == t {
				next = new(*t)
				next.Partitions = slices.Clone(t.Partitions)
			}
			setTarget(&next.Partitions[i], target)
			next.Partitions[i].Version++
		}
	}
	return next
}

// target returns set with its lost members replaced and at least factor members, as far as there are available brokers.
// It returns nil if no broker can be added.
func (r *replicaPlanner) target(brokers []*candidate, set, lost []ids.BrokerID, factor int) []ids.BrokerID {
	kept, available := without(set, lost...), availableOnly(brokers)
	target := addFollowers(r.image, available, kept, max(factor, len(set)))
	if len(target) == len(kept) {
		return nil
	}
	for _, b := range target[len(kept):] {
		r.added[b]++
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
	return slices.Concat([]ids.BrokerID{leader.broker}, without(target, leader.broker), lost[:max(0, len(set)-len(target))])
}

func reassignPartitions(b *cluster.Builder, c cluster.ReassignPartitions) []cluster.ItemResult {
	e := newPartitionEditor(b)
	items := make([]cluster.ItemResult, len(c.Changes))
	for i, r := range c.Changes {
		items[i].Err = e.edit(r.Topic, r.Partition, func(t *cluster.Topic, p *cluster.Partition) error {
			if r.Replicas == nil && len(p.Target()) == 0 {
				return errcode.New(errcode.NoReassignmentInProgress, "the partition is not being reassigned")
			}
			setTarget(p, slices.Clone(r.Replicas))
			return e.checkTarget(t, p, r.Replicas)
		})
	}
	for _, t := range e.copies {
		smallest := slices.MinFunc(t.Partitions,
			func(a, b cluster.Partition) int { return cmp.Compare(len(planned(&a)), len(planned(&b))) })
		setFactor(t, len(planned(&smallest)))
	}
	e.flush()
	return items
}

func (e *partitionEditor) checkTarget(t *cluster.Topic, p *cluster.Partition, target []ids.BrokerID) error {
	switch {
	case !t.Durable:
		return errcode.New(errcode.InvalidReplicaAssignment, "an in-memory stream cannot be reassigned")
	case target != nil && len(target) == 0, len(target) > math.MaxInt16:
		return errcode.Newf(errcode.InvalidReplicaAssignment, "a partition cannot have %d replicas", len(target))
	}
	for i, b := range target {
		if slices.Contains(target[:i], b) {
			return errcode.Newf(errcode.InvalidReplicaAssignment, "broker %d is listed twice", b)
		}
		if !e.live(b) && !slices.Contains(p.Replicas, b) {
			return errcode.Newf(errcode.InvalidReplicaAssignment, "broker %d is not live", b)
		}
	}
	return nil
}
