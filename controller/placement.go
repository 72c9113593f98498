package controller

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// checkPartitionLimits checks that adding partitions stays within the per-topic and cluster-wide limits.
func checkPartitionLimits(m *cluster.Image, existing, added int) error {
	switch {
	case existing+added > cluster.MaxPartitionsPerTopic:
		return errcode.Newf(errcode.InvalidPartitions, "%d partitions requested; the limit per topic is %d",
			existing+added, cluster.MaxPartitionsPerTopic)
	case m.PartitionCount()+added > cluster.MaxPartitions:
		return errcode.Newf(errcode.PolicyViolation, "too many partitions: the cluster has %d and its limit is %d",
			m.PartitionCount(), cluster.MaxPartitions)
	}
	return nil
}

// placeTopic validates a new topic's partition count and replication factor and assigns its replicas.
func (s *state) placeTopic(m *cluster.Image, n *cluster.NewTopic) ([]cluster.Partition, error) {
	switch {
	case n.ReplicationFactor <= 0:
		return nil, errcode.Newf(errcode.InvalidReplicationFactor, "replication factor must be positive, got %d",
			n.ReplicationFactor)
	case n.Partitions <= 0:
		return nil, errcode.Newf(errcode.InvalidPartitions, "number of partitions must be positive, got %d",
			n.Partitions)
	}
	if err := checkPartitionLimits(m, 0, int(n.Partitions)); err != nil {
		return nil, err
	}
	return s.place(m, nil, int(n.Partitions), int(n.ReplicationFactor))
}

// candidate is a live broker that can receive replicas of a topic.
type candidate struct {
	broker       ids.BrokerID
	topic, total cluster.Load // its share of this topic and of all topics
	pending      int          // new partitions that it leads and that have no followers yet
}

// compareAsLeader orders candidates for leading a new partition, least loaded first.
func compareAsLeader(a, b *candidate) int {
	return cmp.Or(a.topic.Leaders-b.topic.Leaders, a.total.Leaders-b.total.Leaders, a.total.Replicas-b.total.Replicas)
}

// compareAsFollower orders candidates for a follower replica, those with the fewest replicas of the topic first. On a
// tie it prefers the broker that leads more of the partitions that still need followers. That broker cannot follow
// those partitions, so it has fewer chances left to receive its share.
func compareAsFollower(a, b *candidate) int {
	return cmp.Or(a.topic.Replicas-b.topic.Replicas, b.pending-a.pending, a.total.Replicas-b.total.Replicas)
}

// candidates returns the live brokers with their load, given the topic's existing partitions.
func candidates(m *cluster.Image, existing []cluster.Partition) (live []*candidate) {
	for _, n := range m.Nodes() {
		if !n.Live {
			continue
		}
		c := &candidate{broker: n.Broker, total: m.Load(n.Broker)}
		for _, p := range existing {
			if p.Leader == n.Broker {
				c.topic.Leaders++
			}
			if slices.Contains(p.Replicas, n.Broker) {
				c.topic.Replicas++
			}
		}
		live = append(live, c)
	}
	return live
}

// place greedily assigns count new partitions to the least loaded live brokers: first all leaders, then the followers.
// For a new topic, brokers differ by at most one leader and one replica. Ties are broken by the load from other topics.
func (s *state) place(m *cluster.Image, existing []cluster.Partition, count, factor int) ([]cluster.Partition, error) {
	live := candidates(m, existing)
	if factor > len(live) {
		return nil, errcode.Newf(errcode.InvalidReplicationFactor,
			"the replication factor is %d, but the number of live brokers is %d", factor, len(live))
	}
	leaders := make([]*candidate, count)
	for i := range leaders {
		c := slices.MinFunc(live, compareAsLeader)
		c.topic.Leaders++
		c.total.Leaders++
		c.topic.Replicas++
		c.total.Replicas++
		c.pending++
		leaders[i] = c
	}
	out := make([]cluster.Partition, count)
	for i, leader := range leaders {
		leader.pending--
		set := append(make([]ids.BrokerID, 0, factor), leader.broker)
		slices.SortStableFunc(live, compareAsFollower)
		for _, c := range live {
			if c != leader && len(set) < factor {
				c.topic.Replicas++
				c.total.Replicas++
				set = append(set, c.broker)
			}
		}
		out[i] = cluster.Partition{Leader: leader.broker, Replicas: s.sets.intern(set)}
	}
	return out, nil
}

// assignManually validates a client-supplied replica assignment as Kafka does and returns the partitions. Each
// partition must have factor replicas; 0 means as many as the first.
func (s *state) assignManually(m *cluster.Image, assignment [][]ids.BrokerID, factor int) ([]cluster.Partition, error) {
	if err := checkPartitionLimits(m, 0, len(assignment)); err != nil {
		return nil, err
	}
	if factor == 0 {
		factor = len(assignment[0])
	}
	out := make([]cluster.Partition, len(assignment))
	for i, set := range assignment {
		switch {
		case len(set) == 0:
			return nil, errcode.Newf(errcode.InvalidReplicaAssignment, "partition %d has an empty list of replicas", i)
		case len(set) != factor:
			return nil, errcode.Newf(errcode.InvalidReplicaAssignment, "partition %d has %d replicas, others have %d",
				i, len(set), factor)
		case len(set) > math.MaxInt16:
			return nil, errcode.Newf(errcode.InvalidReplicaAssignment, "partition %d has too many replicas", i)
		}
		for j, b := range set {
			n, ok := m.Node(b)
			switch {
			case slices.Contains(set[:j], b):
				return nil, errcode.Newf(errcode.InvalidReplicaAssignment, "partition %d lists broker %d twice", i, b)
			case !ok || !n.Live:
				return nil, errcode.Newf(errcode.InvalidReplicaAssignment,
					"partition %d lists broker %d, which is not live", i, b)
			}
		}
		out[i] = cluster.Partition{Leader: set[0], Replicas: s.sets.intern(set)}
	}
	return out, nil
}

// replicaSets interns replica lists, so that partitions with the same replicas share one slice. It affects only
// memory use.
type replicaSets struct {
	byKey map[string][]ids.BrokerID
	key   []byte // scratch
	last  []ids.BrokerID
}

// maxReplicaSets is the size at which the intern table is cleared.
const maxReplicaSets = 1 << 16

// intern returns a shared slice equal to set. It may retain set.
func (s *replicaSets) intern(set []ids.BrokerID) []ids.BrokerID {
	if slices.Equal(set, s.last) {
		return s.last
	}
	s.key = s.key[:0]
	for _, b := range set {
		s.key = binary.LittleEndian.AppendUint32(s.key, uint32(b))
	}
	existing, ok := s.byKey[string(s.key)]
	if !ok {
		if s.byKey == nil || len(s.byKey) >= maxReplicaSets {
			s.byKey = map[string][]ids.BrokerID{}
		}
		existing = set
		s.byKey[string(s.key)] = existing
	}
	s.last = existing
	return existing
}

func pausePlacement(b *cluster.Builder, paused bool) cluster.Result {
	if b.Current().PlacementPaused() == paused {
		return cluster.Result{Unchanged: true}
	}
	b.SetPlacementPaused(paused)
	return cluster.Result{}
}
