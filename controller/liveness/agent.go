package liveness

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// Agent sends a broker's heartbeats and holds its lease. It is safe for concurrent use.
type Agent struct {
	Lease
	opts Options
	self metadata.Node
	wake chan struct{}

	mu          sync.Mutex
	suspects    []ids.BrokerID // sorted; replaced, never modified
	surrendered bool
}

// NewAgent returns an Agent for a node that has registered with opts.Timing.Expiry. It has no lease until Run is
// called.
func NewAgent(self metadata.Node, opts Options) *Agent {
	a := &Agent{opts: opts, self: self, wake: make(chan struct{}, 1)}
	opts.Metrics.lease.Store(&a.Lease)
	return a
}

// SetSuspects replaces the list of brokers that this one cannot reach. A change is reported at once. It does not block.
func (a *Agent) SetSuspects(brokers []ids.BrokerID) {
	suspects := slices.Sorted(slices.Values(brokers))
	a.mu.Lock()
	defer a.mu.Unlock()
	if !slices.Equal(a.suspects, suspects) {
		a.suspects = suspects
		signal(a.wake)
	}
}

// Run sends heartbeats until ctx is done. appliedVersion returns the metadata version that the broker's shards have
// applied. Run returns an error if the node was removed or another process has taken its ID; the node must then stop.
func (a *Agent) Run(ctx context.Context, appliedVersion func() uint64) error {
	defer a.grant.Store(nil)
	for lapsed := false; ctx.Err() == nil; {
		_, leaderChanged := a.opts.Controller.Leadership()
		n := a.registration()
		if err := checkRegistration(n, a.self.Incarnation); err != nil {
			return err
		}
		a.mu.Lock()
		msg := Heartbeat{Incarnation: a.self.Incarnation, Suspects: a.suspects}
		a.mu.Unlock()
		msg.ImageVersion = appliedVersion()
		next := time.Now().Add(a.opts.Timing.NextHeartbeat(len(msg.Suspects) > 0 || !n.Available()))
		switch err := a.heartbeat(ctx, msg); {
		case errcode.Of(err) == errcode.FencedEpoch:
			return err
		case err != nil:
			next = time.Now().Add(min(retryDelay, a.opts.Timing.Lease()/5))
			if !lapsed && a.grant.Load() != nil && !a.Valid() {
				lapsed = true
				a.opts.Logger.Warn("lease lapsed; only replicated Quorum shards are served", zap.Error(err))
			}
		case lapsed:
			lapsed = false
			a.opts.Logger.Info("lease renewed")
		}
		a.wait(ctx, time.After(time.Until(next)), leaderChanged, n)
	}
	return nil
}

func (a *Agent) registration() metadata.Node {
	n, _ := a.opts.Controller.Image().Node(a.self.Broker)
	return n
}

// wait returns when the next heartbeat is due, or when the leader, the suspects or the node's registration change.
func (a *Agent) wait(ctx context.Context, due <-chan time.Time, leaderChanged <-chan struct{}, n metadata.Node) {
	for changed := a.opts.Controller.Changed(); a.registration() == n; changed = a.opts.Controller.Changed() {
		select {
		case <-changed:
			continue
		case <-due:
		case <-a.wake:
		case <-leaderChanged:
		case <-ctx.Done():
		}
		return
	}
}

// heartbeat sends msg and renews the lease if the controller accepts it.
func (a *Agent) heartbeat(ctx context.Context, msg Heartbeat) error {
	g := &grant{sent: currentInstant(), length: a.opts.Timing.Lease()}
	ctx, cancel := context.WithTimeout(ctx, g.length/4)
	defer cancel()
	err := a.opts.Controller.CallLeader(ctx, func(ctx context.Context, leader rpc.Target) error {
		_, err := heartbeatMethod.Call(ctx, a.opts.RPC, leader, msg)
		return err
	})
	if err != nil {
		kind := "unavailable"
		if k := errcode.Of(err); k == errcode.FencedEpoch || k == errcode.NotReady {
			kind = "rejected"
		}
		a.opts.Metrics.heartbeatFailures.WithLabelValues(kind).Inc()
		return err
	}
	a.opts.Metrics.heartbeats.Inc()
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.surrendered {
		a.grant.Store(g)
	}
	return nil
}

// AnnounceStop tells the controller that the node is shutting down. The node keeps its lease.
func (a *Agent) AnnounceStop(ctx context.Context) error { return a.stop(ctx, false) }

// Surrender ends the lease permanently and lets the controller reassign the node's shards without waiting for it.
func (a *Agent) Surrender(ctx context.Context) error {
	a.mu.Lock()
	a.surrendered = true
	a.grant.Store(nil)
	a.mu.Unlock()
	return a.stop(ctx, true)
}

func (a *Agent) stop(ctx context.Context, surrender bool) error {
	res, err := a.opts.Controller.Propose(ctx,
		metadata.StopNode{Broker: a.self.Broker, Incarnation: a.self.Incarnation, Surrender: surrender})
	return cmp.Or(err, res.Err)
}
