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
	return s.place(m, n.ID, 0, int(n.Partitions), int(n.ReplicationFactor))
}

// place assigns replicas to count partitions, starting at index first, using rendezvous hashing. Each partition gets
// the factor live brokers with the highest weights, and the highest is the leader. The result depends only on the
// topic ID, the partition index and the set of live brokers.
func (s *state) place(m *cluster.Image, id ids.TopicID, first, count, factor int) ([]cluster.Partition, error) {
	var live []ids.BrokerID
	for _, n := range m.Nodes() {
		if n.Live {
			live = append(live, n.Broker)
		}
	}
	if factor > len(live) {
		return nil, errcode.Newf(errcode.InvalidReplicationFactor,
			"the replication factor is %d, but the number of live brokers is %d", factor, len(live))
	}
	out := make([]cluster.Partition, count)
	ranked := make([]weightedBroker, len(live))
	for i := range out {
		for j, b := range live {
			ranked[j] = weightedBroker{b, weight(id, int32(first+i), b)}
		}
		slices.SortFunc(ranked, weightedBroker.compare)
		out[i] = s.partition(ranked[:factor])
	}
	return out, nil
}

type weightedBroker struct {
	broker ids.BrokerID
	weight uint64
}

// compare orders by descending weight and breaks ties by broker ID.
func (a weightedBroker) compare(b weightedBroker) int {
	return cmp.Or(cmp.Compare(b.weight, a.weight), cmp.Compare(a.broker, b.broker))
}

// partition builds a partition from brokers in rank order. The first is the leader.
func (s *state) partition(ranked []weightedBroker) cluster.Partition {
	if len(ranked) == 1 {
		return cluster.Partition{Leader: ranked[0].broker, Replicas: s.sets.internSingle(ranked[0].broker)}
	}
	set := make([]ids.BrokerID, len(ranked))
	for i := range ranked {
		set[i] = ranked[i].broker
	}
	return cluster.Partition{Leader: set[0], Replicas: s.sets.intern(set)}
}

// weight returns the rendezvous hash of a broker for a partition. It must never change, because replaying the log
// recomputes placements.
func weight(id ids.TopicID, partition int32, broker ids.BrokerID) uint64 {
	h := binary.BigEndian.Uint64(id[:8])
	h = mix(h ^ binary.BigEndian.Uint64(id[8:]))
	return mix(h ^ uint64(uint32(partition))<<32 ^ uint64(uint32(broker)))
}

// mix is the finalizer of SplitMix64: every input bit changes about half of the output bits.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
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

func (s *replicaSets) internSingle(b ids.BrokerID) []ids.BrokerID {
	if len(s.last) == 1 && s.last[0] == b {
		return s.last
	}
	return s.intern([]ids.BrokerID{b})
}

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
