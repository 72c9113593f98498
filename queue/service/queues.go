package service

import (
	"cmp"
	"context"
	"runtime"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/singleflight"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue"
	"github.com/felixlog/felix/queue/queuetypes"
	"github.com/felixlog/felix/queue/schedule"
)

// Options configures Queues. All fields are required.
type Options struct {
	Local   *queue.Service // has the partitions that this node leads
	Cluster Cluster
	Broker  *broker.Broker
	Router  *route.Router

	MaxDecodedBytes int              // limit for the decompressed size of a stored batch
	Memory          *budget.Budget   // for the responses to other nodes
	ClusterNow      func() time.Time // the clock of timestamps

	Audit  *audit.Log
	Logger *zap.Logger
}

// Queues serves the queues of the whole cluster to the clients of a broker. It is safe for concurrent use.
type Queues struct {
	opts     Options
	decoders chan struct{} // a semaphore for decompression
	searches chan struct{} // a semaphore that leaves most cores to the workers; see page.isSearch

	// The workers of a new queue poll all its partitions at once. They share the calls to the other leaders.
	surveys, completions singleflight.Group
}

// New returns the service. It starts nothing.
func New(opts Options) *Queues {
	cores := runtime.GOMAXPROCS(0)
	return &Queues{opts: opts, decoders: make(chan struct{}, cores), searches: make(chan struct{}, max(cores/4, 1))}
}

// Schedules returns the named schedules, which share the state logs of queues.
func (s *Queues) Schedules() *schedule.Service { return s.opts.Local.Schedules() }

// ScheduledTopics is schedule.Remote.Topics.
func (s *Queues) ScheduledTopics(
	ctx context.Context, tenant, from string, visible func(*metadata.Topic) bool,
) (topics []*metadata.Topic, next string) {
	return schedule.Remote{Client: s.opts.Cluster.Client}.Topics(ctx, tenant, from, visible)
}

// Defaults returns the settings of a queue that has none of its own.
func (s *Queues) Defaults() metadata.QueueSettings { return s.opts.Local.Defaults() }

// MaxVisibility returns the limit for claims and for the delay of a nack.
func (s *Queues) MaxVisibility() time.Duration { return s.opts.Local.MaxVisibility() }

// Tallies is queue.Service.Tallies. The caller must authorize the request first.
func (s *Queues) Tallies(ctx context.Context, shard ids.ShardID, end ids.Offset) (map[string]queuetypes.Tally, error) {
	return s.opts.Local.Tallies(ctx, shard, end)
}

// Abandon is queue.Service.Abandon.
func (s *Queues) Abandon(shard ids.ShardID, group string, c Consumer) {
	s.opts.Local.Abandon(shard, group, c)
}

// Disconnect is queue.Service.Disconnect.
func (s *Queues) Disconnect(shard ids.ShardID, group string, c Consumer) {
	s.opts.Local.Disconnect(shard, group, c)
}

// Grant is the result of authorizing a request for a queue.
type Grant struct {
	Tenant, Namespace, Name string // of the topic
	Queue                   string

	Incarnation uint64 // of the tenant
	Principal   string
	// These are as in queue.Queue.
	User            string
	ReadsKafkaGroup bool
}

// Object returns the queue as permissions and the audit log name it.
func (g *Grant) Object() auth.Object {
	return auth.Object{Kind: auth.GroupObject, Tenant: g.Tenant, Namespace: g.Namespace, Name: g.Name, Leaf: g.Queue}
}

// Authorize checks that client may perform a on a queue in its tenant.
func Authorize(client *auth.Identity, a auth.QueueAction, namespace, topic, name string) (Grant, *auth.QueueDenial) {
	g := Grant{
		Tenant: client.Tenant, Namespace: namespace, Name: topic, Queue: name, Incarnation: client.Incarnation,
		Principal: client.Principal, User: client.Owner().User,
		ReadsKafkaGroup: client.Grants.AllowedKafka(auth.KafkaRead, auth.KafkaGroupObject, name),
	}
	return g, client.Grants.CheckQueue(a, g.Object())
}

// AuthorizeShare checks that a Kafka client's share requests may use a queue on t.
func AuthorizeShare(caller *broker.Caller, t *metadata.Topic, name string) (_ Grant, allowed bool) {
	return Grant{
		Tenant: t.Tenant, Namespace: t.Namespace, Name: t.Name, Queue: name, Incarnation: caller.Incarnation,
		Principal: caller.Principal, User: caller.Owner().User, ReadsKafkaGroup: true, // or it is not allowed
	}, caller.MayConsumeQueue(t, name)
}

// Check is like Authorize, but writes a denial to the audit log, and returns it as an error.
func (s *Queues) Check(
	client *auth.Identity, protocol string, a auth.QueueAction, namespace, topic, name string,
) (Grant, error) {
	g, denial := Authorize(client, a, namespace, topic, name)
	if denial == nil {
		return g, nil
	}
	actor := audit.Actor{Protocol: protocol, Address: client.Address, Tenant: client.Tenant, Principal: client.Principal}
	s.opts.Audit.Denied(actor, denial.Missing.String(), g.Object().String())
	text := "the request " + denial.Reason
	if note := client.Grants.Note(); note != "" {
		text += "; " + note
	}
	return Grant{}, errcode.New(errcode.UnauthorizedTopic, text)
}

// Queue is a handle to a queue on a partition that this node leads. It replaces the methods of queue.Queue that can
// create a queue.
type Queue struct {
	queue.Queue
	s     *Queues
	shard *broker.Shard
	name  string
}

// Open returns a handle to the queue of g, which need not exist.
func (s *Queues) Open(g *Grant, shard *broker.Shard) (Queue, error) {
	q, err := s.opts.Local.Queue(shard.ID(), g.Queue)
	q.User, q.ReadsKafkaGroup = g.User, g.ReadsKafkaGroup
	return Queue{q, s, shard, g.Queue}, err
}

// topic returns the current metadata of the queue's topic, which has the partitions that were added.
func (q Queue) topic() *metadata.Topic {
	return cmp.Or(q.s.opts.Broker.Image().TopicByID(q.shard.ID().Topic), q.shard.Topic())
}
