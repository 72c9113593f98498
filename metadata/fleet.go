package metadata

import (
	"strings"
	"time"

	"github.com/felixlog/felix/internal/ids"
)

// Available reports whether the node can be given new leadership.
func (n Node) Available() bool { return n.Live && !n.Unreachable }

// ReadsOnLease reports whether t stores a cache whose reads n confirms with its lease even at Quorum consistency. The
// shards of such a cache do not fail over before that lease has expired.
func (n Node) ReadsOnLease(t *Topic) bool { return n.LeaseReads && t.StoresCache() }

// UpdateFleet records the liveness of nodes, replaces failed leaders and grows the groups topic.
// It must commit in the controller term in which it was decided, because a later leader may have renewed the leases.
type UpdateFleet struct{ Nodes []NodeState }

// NodeState is the controller's view of a node. It is ignored unless Incarnation and LiveChanged match the Node.
type NodeState struct {
	Broker      ids.BrokerID
	Incarnation uint64
	LiveChanged uint64

	Live        bool
	Unreachable bool
	Suspects    []ids.BrokerID // the nodes that this node cannot reach
}

// StopNode announces that a node is shutting down, so that it receives no new leadership.
type StopNode struct {
	Broker      ids.BrokerID
	Incarnation uint64
	// Surrender reports that the node has stopped using its lease, so its shards can fail over at once.
	Surrender bool
}

// RemoveNode declares that a node that is down will not return, so that its replicas are copied to other nodes. It also
// accepts a live node that has been drained, whose process then exits.
type RemoveNode struct {
	ID ids.NodeID
	// Witnesses are the controllers that keep the majority. The command fails if one of them has been removed meanwhile.
	Witnesses []ids.NodeID
	AtMs      int64 // revokes the node's certificates; see RevokeNode
}

// RevokeNode revokes the peer certificates of a node that were issued until AtMs, in Unix milliseconds.
type RevokeNode struct {
	ID   ids.NodeID
	AtMs int64
}

// RevokeNode applies c. A revocation in the system tenant never expires.
func (b *Builder) RevokeNode(c RevokeNode) {
	r := &Revocation{Tenant: SystemTenant, Principal: string(c.ID), At: c.AtMs}
	// No node ID has a slash. Metadata version 3 stores other state under such names; see controller/FORMAT.md.
	if c.AtMs > b.Current().RevokedAt(SystemTenant, r.Principal) && !strings.Contains(r.Principal, "/") {
		b.PutRevocation(r)
	}
}

// RevokedNodes returns the time of each node's latest RevokeNode.
func (m *Image) RevokedNodes() map[ids.NodeID]time.Time {
	nodes := map[ids.NodeID]time.Time{}
	for r := range m.Revocations(SystemTenant) {
		nodes[ids.NodeID(r.Principal)] = time.UnixMilli(r.At)
	}
	return nodes
}

// AbandonShard brings an offline shard back with the replicas that are live, or with an empty log if there are none.
// Records that only the other replicas hold are lost.
type AbandonShard struct {
	Topic     ids.TopicID
	Partition int32
}

// ReassignPartitions sets the target replica sets of partitions (KIP-455). Each change succeeds or fails independently.
// A topic's replication factor becomes the size of its smallest set.
type ReassignPartitions struct{ Changes []Reassignment }

// Reassignment names the new replicas of a partition, preferred leader first. If Replicas is nil, it cancels a
// reassignment and restores the original replicas.
type Reassignment struct {
	Topic     ids.TopicID
	Partition int32
	Replicas  []ids.BrokerID
}

func (ReassignPartitions) command() {}
func (UpdateFleet) command()        {}
func (StopNode) command()           {}
func (RevokeNode) command()         {}
func (RemoveNode) command()         {}
func (AbandonShard) command()       {}
