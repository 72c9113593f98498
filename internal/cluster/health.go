package cluster

import (
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// OfflineReason explains why a shard cannot be served. The values appear in the control API.
type OfflineReason string

// Reasons for a shard to be offline.
const (
	Online            OfflineReason = ""
	DirectoryLost     OfflineReason = "directory_lost"     // the only complete copy was in a replaced data directory
	LeaderDown        OfflineReason = "leader_down"        // no other replica can take over
	LeaderUnreachable OfflineReason = "leader_unreachable" // the leader may still hold its lease
	NoMajority        OfflineReason = "no_majority"        // too few replicas of a Quorum shard are available
)

// Offline returns the reason why partition p of t cannot be served according to the metadata, or Online.
func (m *Image) Offline(t *Topic, p *Partition) OfflineReason {
	reachable := func(b ids.BrokerID) bool {
		n, _ := m.Node(b)
		return n.Available() || n.Live && n.Stopping
	}
	switch leader, _ := m.Node(p.Leader); {
	case p.Leader == ids.NoBroker:
		return DirectoryLost
	case t.UsesQuorum(p) && !p.CanFence(reachable):
		return NoMajority
	case !leader.Live:
		return LeaderDown
	case !reachable(p.Leader):
		return LeaderUnreachable
	}
	return Online
}

// UnderReplicated reports whether partition p has fewer in-sync replicas than the replication factor.
func (t *Topic) UnderReplicated(p *Partition) bool {
	return t.Durable && len(p.InSync()) < t.ReplicationFactor
}

// CanFence reports whether the replicas for which responds is true suffice to start a term of a Quorum shard.
func (p *Partition) CanFence(responds func(ids.BrokerID) bool) bool {
	all, intact := true, 0
	for _, b := range p.Replicas {
		if !responds(b) {
			all = false
		} else if !slices.Contains(p.Recovering, b) {
			intact++
		}
	}
	return all || intact > len(p.Replicas)/2
}
