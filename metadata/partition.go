package metadata

import (
	"cmp"
	"slices"

	"github.com/felixlog/felix/internal/ids"
)

// Partition is a shard's assignment. Its slices are shared and must not be modified.
type Partition struct {
	Leader ids.BrokerID // NoBroker if there is no leader
	// Epoch increases when a term starts, when Replicas or the consistency level changes, and when a replica reports
	// that it may have lost records. Follower progress counts only in the epoch in which it was reported.
	Epoch ids.LeaderEpoch
	// TermStart is the epoch since which the leader has led without interruption or restart.
	TermStart ids.LeaderEpoch
	// Version increases with every change to the assignment, like Kafka's partition epoch (KIP-497).
	Version uint32

	// Replicas is the replica set, of which majorities are counted. The first replica is the preferred leader.
	Replicas []ids.BrokerID

	// Transient is nil in most healthy, idle shards, which keeps partitions small. Use the accessors of Partition.
	Transient *Transient

	// Tier is nil unless the topic is tiered and a leader has sent an UpdateTier. It changes independently of Version.
	Tier *Tier `rpc:"-"`
}

// ConsistencyOf returns the consistency level in effect for partition p of t.
func (t *Topic) ConsistencyOf(p *Partition) Consistency { return cmp.Or(p.Former(), t.CommitRule()) }

// KeepsFormerLevel reports whether partition p has yet to adopt the level that was selected for t.
func (t *Topic) KeepsFormerLevel(p *Partition) bool {
	// ConsistencyReported is a form of Quorum, so only Leader tells the levels apart.
	return (t.ConsistencyOf(p) == ConsistencyLeader) != (t.Consistency == ConsistencyLeader)
}

// CommitRule returns t.Consistency, or ConsistencyReported for a Quorum topic whose commits must be reported.
func (t *Topic) CommitRule() Consistency {
	if t.Reported && t.Consistency == ConsistencyQuorum {
		return ConsistencyReported
	}
	return t.Consistency
}

// UsesQuorum reports whether majorities, and not the leader's lease, protect partition p of t.
func (t *Topic) UsesQuorum(p *Partition) bool {
	return t.Durable && len(p.Replicas) > 1 && t.ConsistencyOf(p) == ConsistencyQuorum
}

// PlansPair reports whether a partition of t is meant to have exactly two replicas. One that has fewer replicas than
// the topic's factor does not count, because the cluster adds the rest.
func (t *Topic) PlansPair() bool {
	if t.ReplicationFactor != 1 {
		return t.ReplicationFactor == 2
	}
	// After a reassignment, the factor is the size of the smallest replica set.
	return slices.ContainsFunc(t.Partitions, func(p Partition) bool { return len(p.Planned()) == 2 })
}

// IsQuorumPair reports whether t has Quorum consistency with two replicas, which tolerates no failure.
func (t *Topic) IsQuorumPair() bool { return t.Consistency == ConsistencyQuorum && t.PlansPair() }

// Equal reports whether all fields of two assignments are equal.
func (p *Partition) Equal(o *Partition) bool {
	return p.Version == o.Version && p.Leader == o.Leader && p.Epoch == o.Epoch && p.TermStart == o.TermStart &&
		slices.Equal(p.Replicas, o.Replicas) && (p.Transient == o.Transient || p.transient().equal(o.transient())) &&
		p.Tier.Equal(o.Tier)
}

// InSync returns the replicas that are neither lagging nor recovering. The result must not be modified.
func (p *Partition) InSync() []ids.BrokerID {
	if len(p.Lagging())+len(p.Recovering()) == 0 {
		return p.Replicas
	}
	return slices.DeleteFunc(slices.Clone(p.Replicas), func(b ids.BrokerID) bool {
		return slices.Contains(p.Lagging(), b) || slices.Contains(p.Recovering(), b)
	})
}

// HasCopy reports whether b is a replica or a learner.
func (p *Partition) HasCopy(b ids.BrokerID) bool {
	return slices.Contains(p.Replicas, b) || slices.Contains(p.Target(), b)
}

// AlterPartitions changes the assignments of shards that Broker leads. Each change succeeds or fails independently.
type AlterPartitions struct {
	Broker  ids.BrokerID
	Changes []PartitionChange
}

// PartitionChange replaces fields of a Partition if its version is still Version. A change that is applied always
// increments the version, so an earlier request with an unknown outcome can no longer take effect.
type PartitionChange struct {
	Topic     ids.TopicID
	Partition int32
	Version   uint32

	// Leader is the current leader, or the successor to which the leader hands over. NewTerm must be set for a handover,
	// and lets a leader that has stopped serving start again.
	Leader  ids.BrokerID
	NewTerm bool
	// Replicas may differ from the current set by one member, in the direction of Partition.Target.
	Replicas []ids.BrokerID

	Lagging, Withdrawn, Recovering []ids.BrokerID
	// LeaderComplete reports that Leader has every committed record; see Transient.LeaderComplete.
	LeaderComplete bool

	// AdoptConsistency clears Partition.Former, unless NewTerm is set. Only a leader that is serving may set it.
	AdoptConsistency bool
}

// ReportLostReplicas marks Broker's replicas of Shards as recovering, and moves their leadership to another replica. An
// item is rejected if no other replica can supply the records. A broker discards a damaged log only after its item
// has succeeded. A leader that serves under its lease must hand over before it reports.
type ReportLostReplicas struct {
	Broker ids.BrokerID
	Shards []ids.ShardID
}

// ReportMissingLogs lists Broker's replicas as replaced, because a log has lost all its files. Unlike in
// ReportLostReplicas, the records are gone already, so an item succeeds even if it takes the shard offline. The shard
// then awaits this broker's data directory.
type ReportMissingLogs struct {
	Broker ids.BrokerID
	Logs   []MissingLog
}

// MissingLog is an item of ReportMissingLogs. It is rejected unless the shard is still in Epoch, so a delayed request
// cannot affect a replica that has been rebuilt since.
type MissingLog struct {
	Shard ids.ShardID
	Epoch ids.LeaderEpoch
}

// ReportLaterEpochs reports that Broker has logs with records from leader epochs that the metadata has not reached,
// because it has gone back. Each such shard continues in an epoch beyond that of the log.
type ReportLaterEpochs struct {
	Broker ids.BrokerID
	Logs   []LaterEpoch
}

// LaterEpoch is an item of ReportLaterEpochs. It has no effect if the shard has reached Epoch.
type LaterEpoch struct {
	Shard ids.ShardID
	Epoch ids.LeaderEpoch // the latest in the log
}

func (AlterPartitions) command()    {}
func (ReportLaterEpochs) command()  {}
func (ReportMissingLogs) command()  {}
func (ReportLostReplicas) command() {}
