package kafkaproto

import (
	"context"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// adminBackend extends backend with the broker operations used by the offset, producer ID, topic and config APIs.
type adminBackend interface {
	backend
	Self() ids.BrokerID
	LogDir() string
	DiskSpace() (total, usable int64)
	DefaultPartitions() int32
	CreateTopics(ctx context.Context, caller *Caller, topics []broker.NewTopic, validateOnly bool) []broker.TopicResult
	DeleteTopics(ctx context.Context, caller *Caller, topics []broker.TopicName) []broker.TopicResult
	CreatePartitions(ctx context.Context, caller *Caller, topics []broker.NewPartitions,
		validateOnly bool) []broker.TopicResult
	AlterTopicDefaults(ctx context.Context, caller *Caller, cmd cluster.SetTopicDefaults) error
	AlterTopicConfigs(ctx context.Context, caller *Caller, topics []broker.ConfigChanges,
		validateOnly bool) []broker.TopicResult
	ClientQuotas(caller *Caller) ([]*cluster.ClientQuota, error)
	AlterClientQuotas(ctx context.Context, caller *Caller, changes []cluster.QuotaChange, validateOnly bool) []error
	AllocateProducerID(ctx context.Context) (int64, error)
	// adminShard returns the shard of a partition that this node leads, opening it if necessary.
	adminShard(t *cluster.Topic, partition int32) (adminShard, error)
	// shardSize returns a shard's size on disk in bytes, or 0 if it was never written.
	shardSize(t *cluster.Topic, partition int32) int64
}

// adminShard is the subset of *broker.Shard used by the admin APIs.
type adminShard interface {
	CheckEpoch(known ids.LeaderEpoch) error
	Bounds() broker.Bounds
	OffsetForTime(ctx context.Context, ts int64) (broker.TimeOffset, bool, error)
	MaxTimestamp(ctx context.Context) (broker.TimeOffset, bool, error)
	EpochAt(off ids.Offset) ids.LeaderEpoch
	EndOfEpoch(e ids.LeaderEpoch) (ids.LeaderEpoch, ids.Offset)
	DeleteRecords(ctx context.Context, to ids.Offset) (ids.Offset, error)
	Producers(yield func(broker.ProducerState) bool)
}

var _ adminBackend = brokerAdapter{}

func (b brokerAdapter) adminShard(t *cluster.Topic, partition int32) (adminShard, error) {
	s, err := b.Broker.Shard(t, partition)
	if err != nil {
		return nil, err // returning s would wrap a nil pointer in a non-nil interface
	}
	return s, nil
}

func (b brokerAdapter) shardSize(t *cluster.Topic, partition int32) int64 {
	if s := b.ShardIfOpen(t, partition); s != nil {
		return s.SizeBytes()
	}
	return 0
}

// admin returns the server's backend as an adminBackend. It panics on the fake backend of the Produce and Fetch
// tests.
func (c *call) admin() adminBackend { return c.srv.backend.(adminBackend) }

// Maximum and default timeouts of admin requests.
const (
	maxAdminTimeout     = time.Minute
	defaultAdminTimeout = 5 * time.Second
)

// adminContext returns a context that expires after the request's timeoutMs. A timeout of zero or less is replaced by
// the default, because the real result is more useful to the client than an immediate timeout error.
func (c *call) adminContext(timeoutMs int32) (context.Context, context.CancelFunc) {
	d := time.Duration(timeoutMs) * time.Millisecond
	if d <= 0 {
		d = defaultAdminTimeout
	}
	return context.WithTimeout(c.context(), min(d, maxAdminTimeout))
}

// lookupShard returns the shard of a partition, or errNoPartition if the index is out of range.
func (c *call) lookupShard(t *cluster.Topic, partition int32) (adminShard, error) {
	if partition < 0 || int(partition) >= len(t.Partitions) {
		return nil, errNoPartition
	}
	if t.Internal {
		t = c.image().TopicByID(t.ID) // see offsetsTopic
	}
	return c.admin().adminShard(t, partition)
}

var errNoPartition = errcode.New(errcode.UnknownShard, "the topic has no such partition")

// keyCounts counts how often each key occurs in a request, to detect duplicates.
type keyCounts[K comparable] map[K]int

func (d keyCounts[K]) add(k K) { d[k]++ }

// repeated reports whether k occurs more than once.
func (d keyCounts[K]) repeated(k K) bool { return d[k] > 1 }

// markHandled marks k as handled and reports whether it already was. It erases the count, so call repeated first.
func (d keyCounts[K]) markHandled(k K) bool {
	if d[k] < 0 {
		return true
	}
	d[k] = -1
	return false
}
