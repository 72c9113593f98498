package route

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/sync/semaphore"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	// syncTimeout limits the wait for fresh metadata.
	syncTimeout = time.Second
	// maxPause limits the wait between two attempts.
	maxPause = 20 * time.Millisecond
	// closeLinger is how long other nodes are given to learn the new leaders before this one disconnects them.
	closeLinger = 250 * time.Millisecond
)

// Options configures a Router. Only Peers, Sync and Registerer are optional.
type Options struct {
	Broker *broker.Broker
	// Peers carries forwarded requests. It is nil on a standalone node.
	Peers *rpc.Endpoint
	// Sync waits until this node has applied all completed metadata changes.
	Sync func(context.Context) error
	// Verify returns the identity for a token that is currently valid for tenant. All errors have the kind
	// AuthenticationFailed and reveal no details to the client.
	Verify func(ctx context.Context, tenant, token string) (*auth.Identity, error)
	// Identify checks a credential of Kafka's mechanisms, and Audit logs its failures. Only Router.Identify needs them.
	Identify func(ctx context.Context, tenant string, c metadata.ClientCredential) (*auth.Identity, error)
	Audit    *audit.Log
	// Caller converts an authenticated identity to the broker's authorization context.
	Caller func(*auth.Identity) *broker.Caller
	// CommitTimeout is the longest that a leader waits for a commit.
	CommitTimeout time.Duration

	Pool       *buf.Pool
	Memory     *budget.Budget // charged for requests that are queued or forwarded
	Registerer prometheus.Registerer
	Now        func() time.Time
}

// Router routes the requests of this node's clients, and serves those that other nodes forward. It is safe for
// concurrent use once its methods are registered.
type Router struct {
	opts     Options
	leaders  *broker.Leaders
	forwards *prometheus.CounterVec
	stops    []func()            // each stops a handler
	serving  *semaphore.Weighted // one unit per forwarded request in flight; Close acquires all of them
	served   atomic.Bool
}

// New returns a Router that serves forwarded publishes until Close.
func New(opts Options) *Router {
	f := promauto.With(opts.Registerer)
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_broker_forward_bytes", Help: "Bytes of native requests that are held or forwarded.",
	}, func() float64 { return float64(opts.Memory.Used()) })
	r := &Router{opts: opts, leaders: opts.Broker.Leaders(), serving: semaphore.NewWeighted(math.MaxInt64)}
	r.forwards = f.NewCounterVec(prometheus.CounterOpts{
		Name: "felix_broker_forwards_total",
		Help: "Attempts to forward a publish or cache call to its leader, by outcome: responded, not_sent or unknown.",
	}, []string{"outcome"})
	publishMethod.Handle(r, r.servePublishes)
	findIDsMethod.Handle(r, r.serveFindIDs)
	return r
}

// Close rejects further forwarded requests and waits for those in flight, until ctx is done. This node's clients can
// still use the Router.
func (r *Router) Close(ctx context.Context) {
	if r.serving.Acquire(ctx, math.MaxInt64) == nil && r.served.Load() {
		// The outcome of a write is unknown if its connection closes first, so let the other nodes stop sending.
		_ = await.Sleep(ctx, closeLinger)
	}
	for _, stop := range r.stops {
		stop()
	}
}

// Clustered reports whether the node can reach other nodes.
func (r *Router) Clustered() bool { return r.opts.Peers != nil }

// Timeout is how long the leader may take to hold and commit a forwarded request.
func (r *Router) Timeout() time.Duration { return r.leaders.HoldTime() + r.opts.CommitTimeout }

// ErrStaleMetadata is the error for a name that this node does not know, while it cannot confirm its metadata.
var ErrStaleMetadata = errcode.New(errcode.NotReady, "this node cannot reach a controller, so it may not know of a "+
	"new topic, partition or cache: try again, or use another node")

// FreshImage returns metadata that includes the changes just made through other nodes. If the controllers are
// unreachable, it returns the local metadata and ErrStaleMetadata. That image does not prove an absence.
func (r *Router) FreshImage() (*metadata.Image, error) {
	if r.Clustered() && r.opts.Sync != nil {
		ctx, cancel := context.WithTimeout(context.Background(), syncTimeout)
		defer cancel()
		if r.opts.Sync(ctx) != nil {
			return r.opts.Broker.Image(), ErrStaleMetadata
		}
	}
	return r.opts.Broker.Image(), nil
}

// AnyPartition returns a random partition of t, with a leader if any has one.
func (r *Router) AnyPartition(t *metadata.Topic) int32 {
	image, first := r.opts.Broker.Image(), rand.N(len(t.Partitions))
	for i := range t.Partitions {
		p := (first + i) % len(t.Partitions)
		if node, _ := image.Node(t.Partitions[p].Leader); node.Available() &&
			image.Offline(t, &t.Partitions[p]) == metadata.Online {
			return int32(p)
		}
	}
	return int32(first)
}

var errJustRecreated = errcode.New(errcode.NotReady, "the topic has just been created again: try again")

// IsReplaced reports whether t has replaced the topic with the ID that a client expects. The error is retriable.
func (r *Router) IsReplaced(t *metadata.Topic, expected ids.TopicID) (bool, error) {
	if t.ID == expected {
		return false, nil
	}
	// It may be this node that has the old topic.
	image, err := r.FreshImage()
	if fresh := image.Topic(t.Tenant, t.Namespace, t.Name); fresh != nil && fresh.ID == expected {
		return false, errJustRecreated
	}
	return err == nil, err
}

// Verify checks a token. After a failure it tries again if there is newer metadata, because the tenant or its signing
// key may just have been created through another node.
func (r *Router) Verify(ctx context.Context, tenant, token string) (*auth.Identity, error) {
	image := r.opts.Broker.Image()
	id, err := r.opts.Verify(ctx, tenant, token)
	if err == nil {
		return id, nil
	}
	if fresh, _ := r.FreshImage(); fresh != image {
		return r.opts.Verify(ctx, tenant, token)
	}
	return id, err
}

// LeaderShard returns a shard that this node leads. It waits while the node takes over or hands over the shard. Its
// errors are those of broker.Leaders.AwaitShard.
func (r *Router) LeaderShard(ctx context.Context, topic *metadata.Topic, partition int32) (*broker.Shard, error) {
	b := r.opts.Broker
	shard, err := b.Shard(topic, partition)
	if !broker.Holdable(err) {
		return shard, err
	}
	p := &topic.Partitions[partition]
	planned := p.Target()
	if len(planned) == 0 {
		planned = p.Replicas
	}
	if p.Leader != b.Self() && slices.Index(planned, b.Self()) == 0 {
		// This node is due to lead. The previous leader may have redirected the client here, and clients give up when
		// they are sent back.
		_, _ = r.FreshImage()
	}
	return r.leaders.AwaitShard(ctx, topic.Shard(partition), time.Time{})
}

// AwaitRedirect handles the error of a request that had already found its shard. If a handover rejected the request,
// it waits for the successor and returns a redirect. Otherwise it returns err.
func (r *Router) AwaitRedirect(ctx context.Context, id ids.ShardID, err error) error {
	if broker.Holdable(err) {
		if _, moved := r.leaders.AwaitShard(ctx, id, time.Time{}); moved != nil {
			return moved
		}
	}
	return err
}

// OtherLeader returns the details of err if it means that nothing was applied because another node leads the shard.
// The error of a failed commit can also wrap a NotLeaderError, but its outcome is unknown.
func (r *Router) OtherLeader(err error) (*errcode.NotLeaderError, bool) {
	e, ok := errors.AsType[*errcode.NotLeaderError](err)
	return e, ok && errcode.Of(err) == errcode.NotLeader && e.Leader != int32(ids.NoBroker) &&
		e.Leader != int32(r.opts.Broker.Self())
}

// Run calls attempt once the shard has a leader: with nil if that is this node, and otherwise with the argument for
// Method.Forward. Until the hold time ends, it calls attempt again after each Misrouted error. It returns the last
// error, which in a cluster is never a redirect.
func (r *Router) Run(ctx context.Context, shard ids.ShardID, attempt func(to *errcode.NotLeaderError) error) error {
	if !r.Clustered() {
		return attempt(nil)
	}
	for arrived := r.opts.Now(); ; r.pause(arrived) {
		_, err := r.leaders.AwaitShard(ctx, shard, arrived)
		if err == nil {
			err = attempt(nil)
		} else if to, ok := r.OtherLeader(err); ok {
			err = attempt(to)
		}
		if !r.mayRetry(err, arrived) || ctx.Err() != nil {
			return WithoutRedirect(err)
		}
	}
}

// mayRetry reports whether a request that failed with err can be repeated, and is still within the hold time.
func (r *Router) mayRetry(err error, arrived time.Time) bool {
	return Misrouted(err) && r.opts.Now().Sub(arrived) < r.leaders.HoldTime()
}

// pause waits for a leadership change. The change may have happened already, or it may be the leader whose metadata is
// out of date, so the wait is limited to a fraction of the time since the request arrived.
func (r *Router) pause(arrived time.Time) {
	select {
	case <-r.leaders.LeadershipChanged():
	case <-time.After(min(time.Millisecond+r.opts.Now().Sub(arrived)/8, maxPause)):
	}
}

// Misrouted reports whether err means that nothing was applied, and that the shard may soon have a reachable leader.
func Misrouted(err error) bool { return broker.Holdable(err) || errors.Is(err, ErrLeaderUnreachable) }

// Unconfirmed reports whether a request failed while it waited for another node. A write may have been applied.
func Unconfirmed(err error) bool {
	kind := errcode.Of(err)
	return kind == errcode.Unacknowledged || kind == errcode.LeadershipLost || kind == errcode.QuorumTimeout
}

// WithoutRedirect replaces a redirect, which is not a valid response to a request that servers forward.
func WithoutRedirect(err error) error {
	if errcode.Of(err) == errcode.NotLeader {
		return broker.ErrMoving
	}
	return err
}
