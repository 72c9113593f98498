package health

import (
	"slices"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// NodeReport is a node's own account of its health.
type NodeReport struct {
	Node             ids.NodeID
	Responding       bool // if false, only Node and Controller are set
	Controller       bool
	ControllerLeader bool
	Version          string
	DiskFull         bool
	CatchingUp       bool            // Problems has the details
	StopRequested    bool            // the node will stop when that is safe
	Stopping         bool            // it is stopping, or is checking whether it may
	HeartbeatAge     time.Duration   // 0 if the node has sent none
	Faults           []ReplicaReport // storage faults
	Replicas         []ReplicaReport // the node's own replicas, and their followers, that lag or have a problem
	Problems         []string        // of the node as a whole, each with its remedy
	Notices          []string        // do not affect health
	NoticeKinds      []string        // one for each notice
	StalledMoves     []ids.ShardID   // shards that the node leads
	Tier             []TierReport    // problems of tiered storage, at most one of each kind
	Extents          []LogExtent     // the record logs of offline shards, and those that have lost their files

	DiskUsedBytes, DiskTotalBytes int64 // 0 if unknown

	// Authorities is a digest of the CAs that the node trusts and that have issued its certificates, or "" if unknown.
	Authorities string
}

// AddNotices appends notices of one kind, such as apitypes.NoticeQueue.
func (r *NodeReport) AddNotices(kind string, notices ...string) {
	for _, notice := range notices {
		r.Notices, r.NoticeKinds = append(r.Notices, notice), append(r.NoticeKinds, kind)
	}
}

// ReplicaReport describes one broker's replica of a shard.
type ReplicaReport struct {
	Shard   ids.ShardID
	Broker  ids.BrokerID
	Lag     int64 // records
	Problem string
	// For a storage fault: the log has lost all its files, or no other replica can repair it.
	Missing, Unrepairable bool
	// LastCopy names the unrepairable records, as the value of felix log repair --last-copy.
	LastCopy string
}

// LogExtent describes how far a node's record log goes.
type LogExtent struct {
	Shard     ids.ShardID
	Epoch     ids.LeaderEpoch // of the last record
	End       ids.Offset
	FormerEnd ids.Offset // of a log that has lost its files
}

// TierReport summarizes one node's problems of one kind with tiered storage.
type TierReport struct {
	Kind         apitypes.TierProblemKind
	Shards       int64
	WaitingBytes int64       // due for upload in those shards
	Example      ids.ShardID // one of them, or zero
	Cause        string
}

// TierCheckRequest starts a check of a shard's objects, or polls the check that an equal request has started.
type TierCheckRequest struct {
	Shard   ids.ShardID
	ReadAll bool
	ID      string // chosen by the client, so that it never gets the result of an earlier check
	// Accept makes the request give up these offsets instead, unless it is zero.
	Accept apitypes.OffsetRange
}

// Replica names one broker's replica of a shard.
type Replica struct {
	Shard  ids.ShardID
	Broker ids.BrokerID
}

// Replicas indexes what the nodes have reported about replicas.
type Replicas struct {
	Problems map[Replica]string        // according to the replica itself
	Progress map[Replica]ReplicaReport // according to its leader
}

// IndexReplicas indexes reports.
func IndexReplicas(m *metadata.Image, reports []NodeReport) Replicas {
	all := Replicas{map[Replica]string{}, map[Replica]ReplicaReport{}}
	for _, report := range reports {
		n, _ := m.NodeByID(report.Node)
		for _, r := range report.Replicas {
			if id := (Replica{r.Shard, r.Broker}); r.Broker == n.Broker {
				all.Problems[id] = r.Problem
			} else {
				all.Progress[id] = r
			}
		}
	}
	return all
}

// Halted reports whether follower b cannot replicate a shard although it is reachable.
func (all Replicas) Halted(shard ids.ShardID, b ids.BrokerID) bool {
	switch all.Progress[Replica{shard, b}].Problem {
	case "diverged", "disk_failing", "log_unavailable":
		return !all.Opening(shard, b)
	}
	return false
}

// Opening reports whether b is still opening its replica of a shard.
func (all Replicas) Opening(shard ids.ShardID, b ids.BrokerID) bool {
	return all.Problems[Replica{shard, b}] == "opening"
}

// replicaPeers returns the brokers that share a partition with the node self. The value is true if one of those
// replicas is out of sync or cannot write, while that of self is working. The partition may then depend on self.
func replicaPeers(m *metadata.Image, reports []NodeReport, self ids.NodeID) (behind map[ids.NodeID]bool) {
	own, isBroker := m.NodeByID(self)
	if !isBroker {
		return nil
	}
	all, full := IndexReplicas(m, reports), map[ids.NodeID]bool{}
	for _, r := range reports {
		full[r.Node] = r.DiskFull
	}
	behind = map[ids.NodeID]bool{}
	for t := range m.EachTopic {
		for i, p := range t.Partitions {
			if !slices.Contains(p.Replicas, own.Broker) {
				continue
			}
			id, inSync := t.Shard(int32(i)), p.InSync()
			working := func(n metadata.Node) bool {
				return slices.Contains(inSync, n.Broker) && !all.Halted(id, n.Broker) && !all.Opening(id, n.Broker) && !full[n.ID]
			}
			for _, b := range p.Replicas {
				if n, ok := m.Node(b); ok && b != own.Broker {
					behind[n.ID] = behind[n.ID] || working(own) && !working(n)
				}
			}
		}
	}
	return behind
}
