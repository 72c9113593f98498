package kafkaproto

import (
	"context"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/groups/streams"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// shard is the subset of broker.Reader used by Produce and Fetch.
type shard interface {
	CheckEpoch(known ids.LeaderEpoch) error
	Append(in broker.AppendInput) (broker.AppendResult, error)
	// Commit requests an fsync of the appended records if they need one to be committed. If now is true, it syncs
	// before returning.
	Commit(now bool)
	BeginVerification(producerID int64, epoch int16) (v broker.Verification, needed bool)
	CountDelivered(bytes int)
	confirmer
	shardWaiter
	shardReader
}

// shardWaiter notifies callers when a shard's high watermark reaches an offset.
type shardWaiter interface {
	// Wait registers w and returns true. It returns false if the high watermark has already reached w.Until, and
	// false with an error if it never will. See replica.Waiter for the lifetime of w.
	Wait(w *broker.Waiter) (bool, error)
	// CancelWait unregisters w. It returns false if w.Notify has been or will be called.
	CancelWait(w *broker.Waiter) bool
}

// shardReader reads a shard's records and offsets.
type shardReader interface {
	Bounds() broker.Bounds
	Read(
		ctx context.Context, from ids.Offset, maxBytes int, firstWhole bool, dst []broker.Chunk,
	) ([]broker.Chunk, int, error)
	Available(from ids.Offset, limit int) int
	EndOfEpoch(e ids.LeaderEpoch) (ids.LeaderEpoch, ids.Offset)
}

// backend is the subset of the broker used by Produce, Fetch and Metadata. brokerAdapter implements it.
type backend interface {
	Self() ids.BrokerID
	Image() *metadata.Image
	// LeadershipChanged returns a channel that is closed when the metadata or this node's leaderships next change.
	LeadershipChanged() <-chan struct{}
	// Shard returns the open shard of a partition that this node leads.
	Shard(t *metadata.Topic, partition int32) (shard, error)
	// InSyncFollower returns a read-only shard of a partition that this node follows.
	InSyncFollower(t *metadata.Topic, partition int32) (shard, error)
	// AwaitShard is like Shard, but waits during a change of leadership. See broker.Leaders.AwaitShard.
	AwaitShard(ctx context.Context, id ids.ShardID, arrived time.Time) (shard, error)
	// AwaitFailover waits briefly while a failed leader is being replaced.
	AwaitFailover(ctx context.Context)
	// SeenWithin reports whether this node is the given broker, has contact with it, or lost it less than d ago.
	SeenWithin(other ids.BrokerID, d time.Duration) bool
	// Stranded reports whether this node is cut off from its cluster. See broker.Leaders.Stranded.
	Stranded() bool
	// Offline reports whether this node's replica of a shard is too damaged to open.
	Offline(id ids.ShardID) bool
	// ObservePublishLatency records the latency of an acknowledged Produce request.
	ObservePublishLatency(took time.Duration)
	// ChargeClientQuota charges bytes to the client's quota and returns the throttle time. Pass 0 bytes to query the
	// throttle time only.
	ChargeClientQuota(caller *Caller, client string, rate metadata.QuotaRate, bytes int) time.Duration
	// ProduceWait returns the time until a user may write within the publish quota of a tenant or namespace.
	ProduceWait(scope metadata.Scope, user string) time.Duration
	// CreateTopic creates a durable topic with the broker's defaults. It succeeds if the topic already exists.
	CreateTopic(ctx context.Context, caller *Caller, namespace, stream string) error
}

// Groups is the group coordinator; see *groups.Coordinator for the contract of each method. It is safe for concurrent
// use. Each done callback is called once, on any goroutine, possibly before the method returns, and with no
// coordinator lock held.
type Groups interface {
	// ShardOf returns the partition of the internal groups topic that stores a group.
	ShardOf(k groups.Key) int32
	groupMembers
	groupOffsets
	groupAdmin
	shareGroups
	streamsGroups
}

// groupMembers is the membership and rebalancing part of Groups.
type groupMembers interface {
	ConsumerHeartbeat(r *groups.ConsumerHeartbeatRequest, done func(groups.ConsumerHeartbeatResult))
	CheckMemberEpoch(k groups.Key, member string, epoch int32) error
	Join(r *groups.JoinRequest, done func(*groups.JoinResult))
	Sync(r *groups.SyncRequest, done func(*groups.SyncResult))
	Heartbeat(k groups.Key, member, instance string, generation int32) error
	Leave(k groups.Key, members []groups.LeavingMember, done func(err error, itemErrs []error))
}

// groupOffsets is the committed offsets part of Groups. The caller resolves topics and checks permissions.
type groupOffsets interface {
	Commit(r *groups.CommitRequest, done func(err error, itemErrs []error))
	CommitInTransaction(r *groups.TxnCommitRequest) (itemErrs []error, _ error)
	AdmitFetch(k groups.Key, t *metadata.Topic, partitions []int32, client string) error
	AdmitMissing(k groups.Key, topic string) error
	Confirm(k groups.Key) error
	ConfirmStable(k groups.Key) (unstable []groups.TopicPartition, _ error)
	Offset(k groups.Key, topic ids.TopicID, partition int32) (groups.CommittedOffset, bool, error)
	AllOffsets(k groups.Key) ([]groups.CommittedOffset, error)
	DeleteOffsets(k groups.Key, list []groups.TopicPartition, done func(err error, itemErrs []error))
}

// groupAdmin is the part of Groups used by admin tools.
type groupAdmin interface {
	List(tenant string, incarnation uint64, yield func(groups.Listing) bool) error
	Describe(k groups.Key) (groups.Description, error)
	DescribeConsumer(k groups.Key) (groups.ConsumerDescription, error)
	Delete(k groups.Key, done func(error))
}

// shareGroups is the part of Groups for share groups.
type shareGroups interface {
	ShareHeartbeat(r *groups.ShareHeartbeatRequest, done func(groups.ConsumerHeartbeatResult))
	DescribeShare(k groups.Key) (groups.ShareDescription, error)
	ShareTopics(k groups.Key) ([]ids.TopicID, error)
	ChangeShare(r *groups.ShareChange) error
}

// streamsGroups is the part of Groups for Streams groups.
type streamsGroups interface {
	StreamsHeartbeat(r *groups.StreamsHeartbeatRequest, done func(groups.StreamsHeartbeatResult))
	StreamsDisconnect(k groups.Key, member string, connection uint64)
	DescribeStreams(k groups.Key) (streams.Description, error)
	InitialRebalanceDelay() time.Duration
}

// brokerAdapter adapts a broker and its parts to the backend and adminBackend interfaces.
type brokerAdapter struct {
	*broker.Broker
	*broker.Leaders
	*broker.Admin
	*broker.ProducerIDs
	*broker.Quotas
	*broker.Files
	*broker.Faults
	*broker.Status
}

func adaptBroker(b *broker.Broker) brokerAdapter {
	return brokerAdapter{b, b.Leaders(), b.Admin(), b.ProducerIDs(), b.Quotas(), b.Files(), b.Faults(), b.Status()}
}

var (
	_ backend = brokerAdapter{}
	_ shard   = broker.Reader{}
)

// Shard implements backend.
func (b brokerAdapter) Shard(t *metadata.Topic, partition int32) (shard, error) {
	return kafkaReader(b.Broker.Shard(t, partition))
}

// InSyncFollower implements backend.
func (b brokerAdapter) InSyncFollower(t *metadata.Topic, partition int32) (shard, error) {
	return kafkaReader(b.Broker.InSyncFollower(t, partition))
}

// AwaitShard implements backend.
func (b brokerAdapter) AwaitShard(ctx context.Context, id ids.ShardID, arrived time.Time) (shard, error) {
	return kafkaReader(b.Leaders.AwaitShard(ctx, id, arrived))
}

func kafkaReader(s *broker.Shard, err error) (shard, error) {
	if err != nil {
		return nil, err
	}
	return broker.Reader{Shard: s}, nil
}
