package broker

import (
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// ReplicaStatus describes this node's replica of a shard.
type ReplicaStatus struct {
	Shard              ids.ShardID
	Epoch              ids.LeaderEpoch
	Leader             bool // the metadata names this node as the leader
	Serving            bool // this node leads the shard and serves clients
	End, HighWatermark ids.Offset
	SizeBytes          int64
	// Reason explains why a leader is not serving or a follower is not replicating. It is empty for a healthy replica.
	Reason    string
	Followers []FollowerStatus // only on the leader
}

// FollowerStatus is a leader's view of a follower or learner.
type FollowerStatus struct {
	Broker ids.BrokerID
	Lag    int64  // records that the follower has not acknowledged
	Reason string // why the follower is not in sync, or empty
}

// Replicas returns the status of this node's open replicas, sorted by shard.
func (b *Broker) Replicas() []ReplicaStatus {
	var out []ReplicaStatus
	for _, s := range b.registry.all() {
		if s.id.Kind == ids.RecordLog {
			bounds := s.Bounds()
			out = append(out, ReplicaStatus{
				Shard: s.id, Epoch: bounds.Epoch, End: bounds.End, HighWatermark: bounds.HighWatermark,
				Leader: s.Topic().Partitions[s.id.Partition].Leader == b.opts.Self, Serving: s.term.Ended() == nil,
				SizeBytes: s.SizeBytes(),
			})
		}
	}
	slices.SortFunc(out, func(a, b ReplicaStatus) int { return a.Shard.Compare(b.Shard) })
	return out
}
