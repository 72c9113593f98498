package metadata

import (
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// RestoredPeerAddr is the PeerAddr of a node of a restored cluster until it first registers.
const RestoredPeerAddr = "0.0.0.0:0"

// Replacement describes a recovering replica that may lack even the records that it had synced, for example because its
// node has started on another data directory. Until it has caught up, its log is no evidence of which records were
// committed. See "Replicas that may have lost records" in docs/design/failover.md.
type Replacement struct {
	Broker ids.BrokerID
	// Directory and Incarnation identify the previous data directory and its last run. They are set only while no
	// commit has relied on the replica since that directory left, so that the directory has all that it acknowledged.
	// If the replica has lost its files, they identify the current directory, to which the files may return.
	Directory   string
	Incarnation uint64
}

// IsReplaced reports whether Transient.Replaced lists broker b.
func (p *Partition) IsReplaced(b ids.BrokerID) bool {
	return slices.ContainsFunc(p.Replaced(), func(r Replacement) bool { return r.Broker == b })
}

// RemembersDirectory reports whether broker b's replica would count as intact again if its previous directory returned.
// Until that ends, no commit may rely on the replica.
func (p *Partition) RemembersDirectory(b ids.BrokerID) bool {
	return slices.ContainsFunc(p.Replaced(), func(r Replacement) bool { return r.Broker == b && r.Directory != "" })
}

// AwaitsDirectory reports whether partition p of t is offline because replaced replicas may have held the only copies
// of a committed record. It stays offline until their data directories return or an operator abandons them.
func (t *Topic) AwaitsDirectory(p *Partition) bool {
	switch {
	case p.Leader == ids.NoBroker:
		// Only a complete replica may lead a shard that relies on the lease, and none was left.
		return true
	case !t.UsesQuorum(p) || len(p.Replaced()) < MinCopies(len(p.Replicas)):
		// Each committed record is still on a replica that has kept its synced records.
		return false
	default:
		return !p.LeaderComplete() || p.IsReplaced(p.Leader)
	}
}

// MinCopies returns the lowest number of a Quorum shard's replicas that have a committed record or are listed as
// replaced. That is a majority, except that a change to an even number of replicas can leave a record on only half of
// them. A pair lists its follower as replaced until it has caught up, so that it survives the loss of either disk.
func MinCopies(replicas int) int { return max(2, (replicas+1)/2) }

// AwaitedBrokers returns the brokers whose previous data directories bring p back, if it awaits a directory. Fewer than
// all of them may suffice.
func (p *Partition) AwaitedBrokers() (brokers []ids.BrokerID) {
	for _, r := range p.Replaced() {
		switch {
		case r.Directory == "":
		case r.Broker == p.Leader && p.LeaderComplete():
			return []ids.BrokerID{r.Broker}
		default:
			brokers = append(brokers, r.Broker)
		}
	}
	return brokers
}

// PendingCopies returns the shards in which b's replica is replaced. It omits those that await a directory, which have
// nothing to copy from. It visits every partition.
func (m *Image) PendingCopies(b ids.BrokerID) (shards []ids.ShardID) {
	for t := range m.EachTopic {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; p.IsReplaced(b) && !t.AwaitsDirectory(p) {
				shards = append(shards, t.Shard(int32(i)))
			}
		}
	}
	return shards
}
