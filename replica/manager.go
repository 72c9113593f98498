package replica

import (
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// Manager holds all replicas of a node, including unreplicated and ephemeral ones. It is safe for concurrent use.
type Manager struct{}

// NewManager returns a Manager without shards. All peers are initially down.
func NewManager(ManagerOptions) *Manager { return &Manager{} }

// ApplyImage applies the assignments in img. It does no I/O. Calls must not overlap. The caller deletes the logs of
// deleted topics, with Replica.Delete.
func (m *Manager) ApplyImage(*cluster.Image) {}

// Attach takes ownership of an open store. An unreplicated shard serves immediately. Attach fails with ErrClosed if
// the applied image has no such replica on this node.
func (m *Manager) Attach(id ids.ShardID, store Store, commitOnSync bool) (*Replica, error) {
	return nil, ErrClosed
}

// SetPeer records that a peer is reachable or not. Call it with true after every reconnect.
func (m *Manager) SetPeer(peer ids.BrokerID, up bool) {}

// SetHealth sets the node's health. Unless it is Healthy, the node hands over its shards.
func (m *Manager) SetHealth(Health) {}

// PendingHandovers returns the number of shards that this node leads and that have a possible successor.
func (m *Manager) PendingHandovers() int { return 0 }

// Tick advances time by TickInterval and checks the lease.
func (m *Manager) Tick() {}

// Pull appends messages for a peer to dst: at most about 256, with about 3 TransferBytes. One goroutine per peer calls
// it until it adds nothing, and releases each message's Transfer after sending. It may read from disk.
func (m *Manager) Pull(peer ids.BrokerID, dst []Message) []Message { return dst }

// Receive processes a message and retains none of its memory. It writes to the page cache. Satisfied waiters are added
// to done.
func (m *Manager) Receive(from ids.BrokerID, msg *Message, done *Completions) {}

// Completions holds waiters to notify. The zero value is empty, and it may be passed by value to another goroutine.
type Completions struct{}

// Empty reports whether there is no waiter.
func (c *Completions) Empty() bool { return true }

// Notify notifies and removes the waiters.
func (c *Completions) Notify() {}

// Proposals returns the items for an AlterPartitions and a ReportLostReplicas command. Call it until both are empty.
// The Manager learns the outcome of changes from the image and retries by itself.
func (m *Manager) Proposals() (changes []cluster.PartitionChange, lost []ids.ShardID) {
	return nil, nil
}

// ReportDamage records that a log is corrupt. If the shard is replicated, Proposals reports it as lost.
func (m *Manager) ReportDamage(ids.ShardID) {}

// Discard drops a damaged replica. Call it after its ReportLostReplicas item succeeded and that image was applied.
func (m *Manager) Discard(ids.ShardID) {}

// RunJob runs one slow disk operation, or returns false if there is none. Several workers may call it.
func (m *Manager) RunJob() bool { return false }

// Status describes the shards that this node leads.
func (m *Manager) Status() []Status { return nil }

// Stats returns the event counters.
func (m *Manager) Stats() Stats { return Stats{} }

// Serving returns the current term, or ErrNotReady, ErrLeaseExpired, ErrHandover, ErrClosed, ErrDeleted or an
// *errcode.NotLeaderError. During a handover, Term may still serve reads.
func (r *Replica) Serving() (*Term, error) { return r.Term(), r.Term().Ended() }

// Changed returns a channel that is closed when the result of Serving next changes. Call it before Serving.
func (r *Replica) Changed() <-chan struct{} { return nil }

// InSync returns the number of in-sync replicas, including the leader, without locking.
func (t *Term) InSync() int { return 1 }

// CheckMajority returns ErrNoMajority if a Quorum shard has been without a majority for a second. Call it before an
// append that is acknowledged at level Local. It does not lock.
func (t *Term) CheckMajority() error { return nil }

// Deleted is reached when the log start offset is at least Until on enough replicas to survive a failover. Await it
// after Term.AdvanceStart.
const Deleted Level = -3
