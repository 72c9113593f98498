package metadata

import (
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// RestoredPeerAddr is the PeerAddr of a node of a restored cluster until it first registers.
const RestoredPeerAddr = "0.0.0.0:0"

// Replacement describes a replica whose node has started on another data directory. Until it has caught up, its log is
// no evidence of which records were committed. See "Replaced disks" in docs/design/failover.md.
type Replacement struct {
	Broker ids.BrokerID
	// Directory and Incarnation identify the previous data directory and its last run. They are set only while the
	// shard has been offline since that directory left, so that the directory has missed nothing.
	Directory   string
	Incarnation uint64
}

// IsReplaced reports whether Transient.Replaced lists broker b.
func (p *Partition) IsReplaced(b ids.BrokerID) bool {
	return slices.ContainsFunc(p.Replaced(), func(r Replacement) bool { return r.Broker == b })
}

// AwaitsDirectory reports whether partition p of t is offline because replaced data directories may have held the only
// copies of a committed record. It stays offline until they return or an operator abandons them.
func (t *Topic) AwaitsDirectory(p *Partition) bool {
	switch {
	case p.Leader == ids.NoBroker:
		// Only a complete replica may lead a shard that relies on the lease, and none was left.
		return true
	case len(p.Replaced()) <= len(p.Replicas)/2 || !t.UsesQuorum(p):
		// Each majority that committed a record still has a member with its directory.
		return false
	default:
		return !p.LeaderComplete() || p.IsReplaced(p.Leader)
	}
}

// AwaitedBrokers returns the brokers whose previous data directories together bring p back, if it awaits a directory.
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

// PendingCopies returns the number of b's replicas that have not caught up since its data directory was replaced. It
// omits the shards that await a directory, which have nothing to copy from. It visits every partition.
func (m *Image) PendingCopies(b ids.BrokerID) (n int) {
	for t := range m.EachTopic {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; p.IsReplaced(b) && !t.AwaitsDirectory(p) {
				n++
			}
		}
	}
	return n
}
