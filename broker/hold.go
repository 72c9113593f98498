package broker

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// Leaders is this node's view of the shards' leaders. It holds requests while a leadership changes, and knows which
// other brokers can be reached. Both front ends and package route use it. It is safe for concurrent use.
type Leaders struct {
	b       *Broker
	changed await.Signal
	held    atomic.Int64 // requests in AwaitShard
}

// LeadershipChanged returns a channel that is closed when the broker next applies a metadata image, or a term starts
// or ends on this node. Get the channel before checking a shard, so that no change is missed.
func (l *Leaders) LeadershipChanged() <-chan struct{} { return l.changed.Next() }

// Holdable reports whether err, from a lookup or a write, means that the shard's leadership is changing or has changed
// and that nothing was written. The request can be repeated after AwaitShard.
func Holdable(err error) bool {
	kind := errcode.Of(err)
	// ErrClosed has the kind NotLeader so that clients go elsewhere, but no wait on this node can resolve it.
	return kind == errcode.NotReady || kind == errcode.NotLeader && !errors.Is(err, ErrClosed)
}

// HoldTime returns Options.HoldTime.
func (l *Leaders) HoldTime() time.Duration { return l.b.opts.HoldTime }

// AwaitShard is like Broker.Shard, but uses the latest metadata and waits while this node is taking over or handing
// over the shard. It returns an *errcode.NotLeaderError once the metadata names another leader.
//
// It returns ErrMoving, ErrNoMajority or ErrLeaseExpired when Options.HoldTime has passed since the request arrived, or
// if Options.MaxHeld requests are waiting. A zero arrival time means now. Concurrent calls return in any order.
func (l *Leaders) AwaitShard(ctx context.Context, id ids.ShardID, arrived time.Time) (*Shard, error) {
	s, err := l.latestShard(id)
	if !errors.Is(err, ErrNotReady) {
		return s, err
	}
	start, limit := l.b.opts.Now(), l.b.opts.HoldTime
	if !arrived.IsZero() {
		limit -= start.Sub(arrived)
	}
	defer l.held.Add(-1)
	if l.held.Add(1) > int64(l.b.opts.MaxHeld) || limit <= 0 {
		return nil, l.rejectHeld(id)
	}
	l.b.metrics.holds.Inc()
	defer func() { l.b.metrics.holdSeconds.Observe(l.b.opts.Now().Sub(start).Seconds()) }()
	timeout := time.NewTimer(limit)
	defer timeout.Stop()
	for {
		changed := l.changed.Next()
		if s, err = l.latestShard(id); !errors.Is(err, ErrNotReady) {
			return s, err
		}
		select {
		case <-changed:
		case <-timeout.C:
			return nil, l.rejectHeld(id)
		case <-l.b.closing:
			return nil, ErrClosed
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// rejectHeld counts a request that cannot wait any longer and returns its error.
func (l *Leaders) rejectHeld(id ids.ShardID) error {
	if _, err := l.b.Term(id); errors.Is(err, replica.ErrLeaseExpired) {
		l.b.metrics.leaseRejections.Inc()
		return ErrLeaseExpired
	}
	l.b.metrics.holdsRejected.Inc()
	if l.b.manager.LacksMajority(id) {
		return ErrNoMajority
	}
	return ErrMoving
}

// latestShard looks up a shard in the latest metadata. It returns ErrNotReady if that names this node as the leader
// but the shard does not accept writes.
func (l *Leaders) latestShard(id ids.ShardID) (*Shard, error) {
	t := l.b.Image().TopicByID(id.Topic)
	if t == nil {
		return nil, ErrUnknownShard
	}
	s, err := l.b.shard(t, id)
	// The replica reports the previous leader until it has applied this image, so that error is only temporary.
	if Holdable(err) && t.Partitions[id.Partition].Leader == l.b.opts.Self {
		return nil, ErrNotReady
	}
	return s, err
}

// maxFailoverWait is how long after losing contact with a leader this node expects the controller to replace it.
const maxFailoverWait = 2 * time.Second

// AwaitFailover waits briefly if this node has just lost contact with a leader that the metadata still shows as
// healthy. Call it before naming leaders to a client, which would otherwise try the dead one and then back off.
func (l *Leaders) AwaitFailover(ctx context.Context) {
	if l.b.transport == nil {
		return
	}
	const recheck = 50 * time.Millisecond // regaining contact is not signaled
	for start := time.Now(); time.Since(start) < maxFailoverWait; {
		changed, img := l.changed.Next(), l.b.Image()
		if !slices.ContainsFunc(img.Nodes(), func(n metadata.Node) bool {
			return n.Available() && img.Load(n.Broker).Leaders > 0 && l.b.transport.LostWithin(n.Broker, maxFailoverWait)
		}) {
			return
		}
		select {
		case <-changed:
		case <-time.After(recheck):
		case <-ctx.Done():
			return
		}
	}
}

// SeenWithin reports whether this node is the given broker, has contact with it, or lost it less than d ago.
func (l *Leaders) SeenWithin(other ids.BrokerID, d time.Duration) bool {
	return other == l.b.opts.Self || l.b.transport != nil && l.b.transport.SeenWithin(other, d)
}

// Isolated reports whether this node may have missed a failover, because it has lost its lease or contact with half
// of the available brokers. It cannot know whether the others are still running.
func (l *Leaders) Isolated() bool {
	if l.b.transport == nil {
		return false
	}
	// If the metadata shows this node as unreachable, it has received the failover that goes with that.
	self, _ := l.b.Image().Node(l.b.opts.Self)
	return !l.b.opts.Cluster.Lease.Valid() || self.Available() && l.inMinority()
}

// Stranded reports whether this node has lost both its lease and that contact, so that clients are better served by any
// other broker. It is false if the others are known to have crashed.
func (l *Leaders) Stranded() bool {
	if l.b.transport == nil || l.b.opts.Cluster.Lease.Valid() || !l.inMinority() {
		return false
	}
	silent := func(peer ids.BrokerID) bool { return !l.b.transport.Refused(peer) }
	return slices.ContainsFunc(l.b.transport.Suspects(), silent)
}

// Alone reports whether this member of a cluster has lost its lease and has contact with no other broker, so that it
// can neither serve nor forward a request.
func (l *Leaders) Alone() bool {
	if l.b.transport == nil || l.b.opts.Cluster.Lease.Valid() {
		return false
	}
	inContact := func(n metadata.Node) bool { return l.b.transport.SeenWithin(n.Broker, 0) }
	return !slices.ContainsFunc(l.b.Image().Nodes(), inContact)
}

func (l *Leaders) inMinority() bool {
	suspects, available, lost := l.b.transport.Suspects(), 0, 0
	for _, n := range l.b.Image().Nodes() {
		if n.Available() {
			available++
			if slices.Contains(suspects, n.Broker) {
				lost++
			}
		}
	}
	// Without the first condition, every node would be in a minority while no broker is available.
	return lost > 0 && 2*lost >= available
}

// IsDown reports whether another broker is known not to be running, so that no client should be sent to it. One that
// is merely unreachable may still serve clients under its lease.
func (l *Leaders) IsDown(other ids.BrokerID) bool {
	n, known := l.b.Image().Node(other)
	return known && (!n.Live || n.Unreachable && l.b.transport != nil && l.b.transport.Refused(other))
}
