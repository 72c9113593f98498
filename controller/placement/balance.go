package placement

import (
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// gain is how much a move reduces three measures, in order of importance: the pairs of replicas that share a zone, and
// the sums of the squared loads of the brokers, for the topic and for all topics. Every balancing move has a
// lexicographically positive gain, so a rebalance terminates.
type gain [3]int

// The gains that a move must exceed in the first and second pass. Spreading each topic first avoids moves that only
// the totals would justify, and that would later be undone.
var thresholds = []gain{{0, 0, metadata.MaxPartitions}, {}}

func (g gain) exceeds(o gain) bool { return slices.Compare(g[:], o[:]) > 0 }

// mayBalance reports false while a broker may return soon, which would make a rebalance move shards twice.
func (pl *planner) mayBalance() bool {
	return !slices.ContainsFunc(pl.image.Nodes(), func(n metadata.Node) bool {
		b := &pl.brokers[n.Broker]
		return !b.leaving() && (!n.Available() || b.unreported)
	})
}

// Crowded returns the brokers that are low on space and that a rebalance would relieve, unless one is about to run.
// That happens if brokers return after some of their replicas have been rebuilt elsewhere.
func Crowded(m *metadata.Image, c Conditions) (crowded []ids.BrokerID) {
	isLow := func(n metadata.Node) bool { return n.Eligible() && n.DiskLevel != metadata.DiskNormal }
	if m.MoveControl().Rebalance != metadata.RebalanceIdle || !slices.ContainsFunc(m.Nodes(), isLow) {
		return nil
	}
	pl := newPlanner(m, c)
	if !pl.mayBalance() {
		return nil
	}
	before := slices.Clone(pl.brokers)
	pl.balance()
	for _, n := range m.Nodes() {
		if isLow(n) && pl.brokers[n.Broker].total.Replicas < before[n.Broker].total.Replicas {
			crowded = append(crowded, n.Broker)
		}
	}
	return crowded
}

// balance spreads the replicas and, once they have stopped moving, the preferred leaders.
func (pl *planner) balance() {
	pl.balancing = true
	defer pl.listSpared()
	// Equal numbers of replicas are not enough if one large shard, or another program, fills the disks.
	pl.pass(metadata.MoveBalance, pl.blockedByFullDisks, pl.replaceFull)
	for _, improve := range []func([]ids.BrokerID, gain) []ids.BrokerID{pl.moveReplica, pl.moveLeader} {
		for _, threshold := range thresholds {
			pl.pass(metadata.MoveBalance, pl.movable, func(s shard) []ids.BrokerID { return improve(s.Replicas, threshold) })
		}
		if len(pl.Moves)+pl.InFlight > 0 {
			return
		}
	}
	pl.Balanced = true
}

// listSpared sets Plan.Spared to the brokers that are low on space and have less than their share of the replicas.
func (pl *planner) listSpared() {
	mostReplicas := 0
	for i := range pl.brokers {
		mostReplicas = max(mostReplicas, pl.brokers[i].total.Replicas)
	}
	for i := range pl.brokers {
		b := &pl.brokers[i]
		lowOnSpace := b.DiskLevel != metadata.DiskNormal
		belowShare := b.total.Replicas < mostReplicas-1 // balanced brokers can differ by one replica
		if b.Eligible() && lowOnSpace && belowShare {
			pl.Spared = append(pl.Spared, b.Broker)
		}
	}
}

// movable excludes in-memory shards, because a move discards their contents.
func (pl *planner) movable(s shard) bool {
	return s.topic.Durable && !s.Moving() && !s.Pinned() && !pl.anyOf(s.Replicas, (*broker).leaving)
}

// blockedByFullDisks reports whether a shard that a rebalance may move lacks a majority with space. That includes a
// shard whose balancing move is in flight, because the move may need such a majority.
func (pl *planner) blockedByFullDisks(s shard) bool {
	mayMove := s.topic.Durable && !s.Pinned() && (!s.Moving() || s.MoveReason() == metadata.MoveBalance)
	return mayMove && pl.lacksSpace(s.Planned())
}

func (pl *planner) lacksSpace(set []ids.BrokerID) bool {
	full := 0
	for _, b := range set {
		if pl.brokers[b].full {
			full++
		}
	}
	return 2*full >= len(set)
}

// replaceFull replaces full members until a majority has space. It changes nothing if there are too few brokers.
func (pl *planner) replaceFull(s shard) []ids.BrokerID {
	set := slices.Clone(s.Planned())
	for at := 0; pl.lacksSpace(set); at++ {
		if !pl.brokers[set[at]].full {
			continue
		}
		to := pl.destination(set, at)
		if to == nil {
			return s.Planned()
		}
		set[at] = to.Broker
	}
	return set
}

// moveReplica returns set with the one replacement that gains the most, if that exceeds the threshold.
func (pl *planner) moveReplica(set []ids.BrokerID, threshold gain) []ids.BrokerID {
	best := set
	for at, id := range set {
		from, to := &pl.brokers[id], pl.destination(set, at)
		if to == nil {
			break
		}
		g := gain{
			pl.sharingZone(set, at, from) - pl.sharingZone(set, at, to),
			from.topic.Replicas - to.topic.Replicas - 1, from.total.Replicas - to.total.Replicas - 1,
		}
		if g.exceeds(threshold) {
			best, threshold = slices.Clone(set), g
			best[at] = to.Broker
		}
	}
	return best
}

// moveLeader returns set with another preferred leader, if the gain exceeds the threshold.
func (pl *planner) moveLeader(set []ids.BrokerID, threshold gain) []ids.BrokerID {
	from, to := &pl.brokers[set[0]], pl.leastLeading(set)
	if from.lacksStore && !to.lacksStore {
		return Prefer(set, to.Broker) // leastLeading never undoes this, so the rebalance still terminates
	}
	if (gain{0, from.topic.Leaders - to.topic.Leaders - 1, from.total.Leaders - to.total.Leaders - 1}).exceeds(threshold) {
		return Prefer(set, to.Broker)
	}
	return set
}
