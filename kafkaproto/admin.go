package kafkaproto

import (
	"context"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// adminBackend extends backend with the broker operations used by the offset, producer ID, topic and config APIs.
type adminBackend interface {
	backend
	LogDir() string
	DiskSpace() (total, usable int64)
	DefaultPartitions() int32
	DefaultReplicationFactor() int16
	CreateTopics(ctx context.Context, caller *Caller, topics []broker.NewTopic, validateOnly bool) []broker.TopicResult
	DeleteTopics(ctx context.Context, caller *Caller, topics []broker.TopicName) []broker.TopicResult
	CreatePartitions(ctx context.Context, caller *Caller, topics []broker.NewPartitions,
		validateOnly bool) []broker.TopicResult
	ReassignPartitions(ctx context.Context, caller *Caller, changes []metadata.Reassignment) []broker.TopicResult
	ThrottleNode(ctx context.Context, caller *Caller, cmd metadata.ThrottleNode, validateOnly bool) error
	AlterTopicDefaults(ctx context.Context, caller *Caller, cmd metadata.SetTopicDefaults) error
	AlterGroupConfig(ctx context.Context, caller *Caller, cmd metadata.SetGroupConfig, validateOnly bool) error
	AlterTopicConfigs(ctx context.Context, caller *Caller, topics []broker.ConfigChanges,
		validateOnly bool) []broker.TopicResult
	ClientQuotas(caller *Caller) ([]*metadata.ClientQuota, error)
	AlterClientQuotas(ctx context.Context, caller *Caller, changes []metadata.QuotaChange, validateOnly bool) []error
	ChangeAccess(ctx context.Context, caller *Caller, cmd metadata.Command) error
	AllocateProducerID(ctx context.Context) (int64, error)
	Replicas() []broker.ReplicaStatus
	Follower(t *metadata.Topic, partition int32, known ids.LeaderEpoch) (broker.FollowerView, error)
}

// adminShard extends shard with the operations used by the admin APIs.
type adminShard interface {
	shard
	replicaView
	DeleteRecords(ctx context.Context, to ids.Offset) (ids.Offset, error)
}

// replicaView describes the log of a leader or a follower.
type replicaView interface {
	Bounds() broker.Bounds
	OffsetForTime(ctx context.Context, ts int64) (broker.TimeOffset, bool, error)
	MaxTimestamp(ctx context.Context) (broker.TimeOffset, bool, error)
	EpochAt(off ids.Offset) ids.LeaderEpoch
	Producers(yield func(broker.ProducerState) bool)
}

var (
	_ adminBackend = brokerAdapter{}
	_ adminShard   = broker.Reader{}
)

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

// lookupShard is openShard for the admin APIs.
func (c *call) lookupShard(t *metadata.Topic, partition int32, epoch ids.LeaderEpoch) (adminShard, error) {
	if err := c.stopped(); err != nil { // the caller may read the disk for each of many partitions
		return nil, err
	}
	if t.Internal {
		t = c.srv.backend.Image().TopicByID(t.ID) // see offsetsTopic
	}
	s, err := c.openShard(t, partition, epoch)
	if err != nil {
		return nil, err
	}
	return s.(adminShard), nil
}

// lookupReplica is like lookupShard, but also succeeds on a follower.
func (c *call) lookupReplica(t *metadata.Topic, partition int32, epoch ids.LeaderEpoch) (replicaView, error) {
	p, self := assignment(c.image(), t.Shard(partition)), c.srv.backend.Self()
	if p == nil || p.Leader == self || !p.HasCopy(self) {
		return c.lookupShard(t, partition, epoch)
	}
	if err := c.stopped(); err != nil {
		return nil, err
	}
	return c.admin().Follower(t, partition, epoch)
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
