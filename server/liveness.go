package server

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/controller/liveness"
)

// stopNoticeTimeout limits each notice to the controller during shutdown. It is short because the last nodes of a
// cluster stop without a controller majority.
const stopNoticeTimeout = time.Second

// livenessState holds the node's part in tracking which brokers are alive.
type livenessState struct {
	logger   *zap.Logger
	options  liveness.Options
	mover    *liveness.Mover
	agent    *liveness.Agent // nil on a standalone node and without the broker role
	stopGate health.StopGate
	failed   bool // the node cannot keep serving, so its shutdown must not wait
	removed  bool // that is because an operator has removed it
	graceful bool // announceStop was called
}

// startLiveness monitors the brokers whenever this node leads the controllers.
func (n *Node) startLiveness(ctx context.Context) {
	c, l := &n.config.Cluster, &n.liveness
	l.options = liveness.Options{
		Controller: n.controller, RPC: n.rpc,
		Timing:  liveness.Timing{Heartbeat: c.HeartbeatInterval, Expiry: c.ExpiryTimeout},
		Metrics: liveness.NewMetrics(n.registry, n.controller.Image), Logger: n.rootLogger.Named("fleet"),
	}
	l.mover = liveness.NewMover(l.options,
		liveness.MovePolicy{Limits: c.MoveLimits, RestoreAfter: c.RestoreAfter, RebalanceAfter: c.RebalanceAfter})
	if c.Enabled() {
		n.tasks.run(ctx, func(ctx context.Context) { l.mover.Run(ctx, n.controller, n.clusterHealth().Disks) })
		n.tasks.run(ctx, func(ctx context.Context) { liveness.Serve(ctx, l.options) })
	}
}

// startHeartbeats acquires and renews the broker's lease.
func (l *livenessState) startHeartbeats(ctx context.Context, t *tasks, b *broker.Broker) {
	if l.agent == nil {
		return
	}
	t.run(ctx, func(ctx context.Context) {
		appliedVersion := func() uint64 {
			b.Health().AwaitResponsive(ctx) // a hung broker must lose its lease
			return b.AppliedVersion()
		}
		if err := l.agent.Run(ctx, appliedVersion); err != nil {
			t.fail(err)
		}
	})
}

// announceStop keeps the cluster from giving this node new leadership.
func (l *livenessState) announceStop(ctx context.Context) {
	l.graceful = true
	l.sendStopNotice(ctx, (*liveness.Agent).AnnounceStop)
}

// surrender gives up the lease, if the shutdown is graceful.
func (l *livenessState) surrender(ctx context.Context) {
	if l.graceful {
		l.sendStopNotice(ctx, (*liveness.Agent).Surrender)
	}
}

func (l *livenessState) sendStopNotice(ctx context.Context, send func(*liveness.Agent, context.Context) error) {
	if l.agent == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, stopNoticeTimeout)
	defer cancel()
	if err := send(l.agent, ctx); err != nil {
		l.logger.Info("cannot notify the controller of the shutdown", zap.Error(err))
	}
}
