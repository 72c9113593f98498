package controller

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// checkPartitionLimits checks that adding partitions stays within the per-topic and cluster-wide limits, and within the
// caller's share. It runs before they are allocated, and lets each topic of a request fail by itself.
func (s *state) checkPartitionLimits(m *metadata.Image, existing, added int) error {
	switch {
	case existing+added > metadata.MaxPartitionsPerTopic:
		return errcode.Newf(errcode.InvalidPartitions, "%d partitions requested; the limit per topic is %d",
			existing+added, metadata.MaxPartitionsPerTopic)
	case m.PartitionCount()+added > metadata.MaxPartitions:
		return errcode.Newf(errcode.PolicyViolation, "too many partitions: the cluster has %d and its limit is %d",
			m.PartitionCount(), metadata.MaxPartitions)
	case existing == 0:
		return s.admit(m, metadata.TopicFootprint(1, added))
	}
	return s.admit(m, metadata.TopicFootprint(0, added))
}

// placeTopic validates a new topic's partition count and replication factor and assigns its replicas.
func (s *state) placeTopic(m *metadata.Image, n *metadata.NewTopic) ([]metadata.Partition, error) {
	switch {
	case n.ReplicationFactor <= 0:
		return nil, errcode.Newf(errcode.InvalidReplicationFactor, "replication factor must be positive, got %d",
			n.ReplicationFactor)
	case n.Partitions <= 0:
		return nil, errcode.Newf(errcode.InvalidPartitions, "number of partitions must be positive, got %d",
			n.Partitions)
	}
	// The topics of coordinators are always admitted, and a cache was admitted together with its topic.
	if err := s.checkPartitionLimits(m, 0, int(n.Partitions)); err != nil && !n.Internal {
		return nil, err
	}
	return s.place(m, candidates(m, n.ID, nil), int(n.Partitions), int(n.ReplicationFactor))
}

// candidate is a broker that can receive replicas of a topic.
type candidate struct {
	broker       ids.BrokerID
	zone         string
	available    bool
	lacksStore   bool // see metadata.Image.LacksStore
	disk         metadata.DiskLevel
	topic, total metadata.Load // its share of this topic and of all topics
	pending      int           // new partitions that it leads and that have no followers yet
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

// candidates returns the brokers that may hold replicas of a topic, with their load given its existing partitions.
func candidates(m *metadata.Image, topic ids.TopicID, existing []metadata.Partition) (out []*candidate) {
	for _, n := range m.Nodes() {
		if n.Removed || !m.CanHost(n, topic) {
			continue
		}
		c := &candidate{broker: n.Broker, zone: n.Rack, available: n.Eligible(), total: m.Load(n.Broker)}
		c.disk, c.lacksStore = n.DiskLevel, m.LacksStore(m.TopicByID(topic), n.Broker)
		for i := range existing {
			if at := slices.Index(existing[i].Planned(), n.Broker); at >= 0 {
				c.topic.Replicas++
				if at == 0 {
					c.topic.Leaders++
				}
			}
		}
		out = append(out, c)
	}
	return out
}

func availableOnly(all []*candidate) []*candidate {
	return slices.DeleteFunc(slices.Clone(all), func(c *candidate) bool { return !c.available })
}

// eligible returns the brokers on which to place new shards. If too few are available, it adds unavailable ones, as
// long as they are a minority of each replica set. Their replicas catch up when they return.
func eligible(all []*candidate, factor int) ([]*candidate, error) {
	out := availableOnly(all)
	if factor > len(all) || len(out) <= factor/2 {
		return nil, errcode.Newf(errcode.InvalidReplicationFactor,
			"the replication factor is %d, but the number of live brokers is %d", factor, len(out))
	}
	for _, c := range all {
		if !c.available && len(out) < factor {
			out = append(out, c)
		}
	}
	return out, nil
}

// addFollowers appends brokers to set until it has factor members or none is left. It prefers the zones in which the
// set has the fewest members, then the brokers with the lowest disk level, and then the least loaded ones.
func addFollowers(m *metadata.Image, brokers []*candidate, set []ids.BrokerID, factor int) []ids.BrokerID {
	inZone := map[string]int{}
	for _, b := range set {
		n, _ := m.Node(b)
		inZone[n.Rack]++
	}
	slices.SortStableFunc(brokers, compareAsFollower)
	for len(set) < factor {
		delete(inZone, "") // brokers without a zone are assumed to fail independently
		var best *candidate
		for _, c := range brokers {
			switch {
			case slices.Contains(set, c.broker):
			case best == nil, inZone[c.zone] < inZone[best.zone]:
				best = c
			case inZone[c.zone] == inZone[best.zone] && c.disk < best.disk:
				best = c
			}
		}
		if best == nil {
			break
		}
		best.topic.Replicas++
		best.total.Replicas++
		inZone[best.zone]++
		set = append(set, best.broker)
	}
	return set
}

// place greedily assigns count new partitions to the least loaded brokers: first all preferred leaders, then the
// followers. For a new topic, brokers differ by at most one leader and, unless they have zones, by one replica. Ties
// are broken by the load from other topics. Brokers that are low on disk space get only what the others cannot take.
func (s *state) place(m *metadata.Image, all []*candidate, count, factor int) ([]metadata.Partition, error) {
	brokers, err := eligible(all, factor)
	if err != nil {
		return nil, err
	}
	// If too few brokers have space, each partition needs one of the next level anyway, so those may lead too.
	byLevel := slices.SortedFunc(slices.Values(brokers), func(a, b *candidate) int { return cmp.Compare(a.disk, b.disk) })
	mayLead := slices.DeleteFunc(slices.Clone(brokers), func(c *candidate) bool { return c.disk > byLevel[factor-1].disk })
	lacksStore := func(c *candidate) bool { return c.lacksStore }
	for _, group := range [][]*candidate{mayLead, brokers} { // the store matters more than the disk level
		if withStore := slices.DeleteFunc(slices.Clone(group), lacksStore); len(withStore) > 0 {
			mayLead = withStore
			break
		}
	}
	leaders := make([]*candidate, count)
	for i := range leaders {
		c := slices.MinFunc(mayLead, compareAsLeader)
		c.topic.Leaders++
		c.total.Leaders++
		c.topic.Replicas++
		c.total.Replicas++
		c.pending++
		leaders[i] = c
	}
	out := make([]metadata.Partition, count)
	for i, leader := range leaders {
		leader.pending--
		set := append(make([]ids.BrokerID, 0, factor), leader.broker)
		set = s.sets.intern(addFollowers(m, brokers, set, factor))
		out[i] = metadata.Partition{Leader: leader.broker, Replicas: set}
		out[i].SetLagging(filter(set, func(b ids.BrokerID) bool {
			n, _ := m.Node(b)
			return !n.Available()
		}))
		if !leader.available {
			inSync := slices.Sorted(slices.Values(out[i].InSync()))
			out[i].Leader = inSync[leader.pending%len(inSync)]
		}
	}
	return out, nil
}

// assignManually validates a client-supplied replica assignment as Kafka does and returns the partitions. Each
// partition must have factor replicas; 0 means as many as the first.
func (s *state) assignManually(
	m *metadata.Image, assignment [][]ids.BrokerID, factor int,
) ([]metadata.Partition, error) {
	if err := s.checkPartitionLimits(m, 0, len(assignment)); err != nil {
		return nil, err
	}
	if factor == 0 {
		factor = len(assignment[0])
	}
	out := make([]metadata.Partition, len(assignment))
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
		out[i] = metadata.Partition{Leader: set[0], Replicas: s.sets.intern(set)}
		out[i].SetPinned(true)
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

func pausePlacement(b *metadata.Builder, paused bool) metadata.Result {
	control := b.Current().MoveControl()
	control.CopiesPaused = control.CopiesPaused && paused
	b.SetMoveControl(control)
	if b.Current().PlacementPaused() == paused {
		return metadata.Result{Unchanged: true}
	}
	b.SetPlacementPaused(paused)
	return metadata.Result{}
}
