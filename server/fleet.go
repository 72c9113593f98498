package server

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller/liveness"
)

// stopNoticeTimeout limits each notice to the controller during shutdown. It is short because the last nodes of a
// cluster stop without a controller majority.
const stopNoticeTimeout = time.Second

// fleetState holds the node's part in tracking which brokers are alive.
type fleetState struct {
	options  liveness.Options
	mover    *liveness.Mover
	stops    []context.CancelFunc
	graceful bool // announceStop was called
}

// runFleetTask runs task in the background until stopFleet is called.
func (n *Node) runFleetTask(ctx context.Context, task func(context.Context)) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	n.fleet.stops = append(n.fleet.stops, cancel)
	n.wg.Go(func() { task(ctx) })
}

// startFleet monitors the brokers whenever this node leads the controllers.
func (n *Node) startFleet(ctx context.Context) {
	c := &n.config.Cluster
	n.fleet.options = liveness.Options{
		Controller: n.controller, RPC: n.rpc,
		Timing:  liveness.Timing{Heartbeat: c.HeartbeatInterval, Expiry: c.ExpiryTimeout, Margin: c.RegrantMargin},
		Metrics: liveness.NewMetrics(n.registry, n.controller.Image), Logger: n.rootLogger.Named("fleet"),
	}
	n.fleet.mover = liveness.NewMover(n.fleet.options,
		liveness.MovePolicy{Limits: c.MoveLimits, RestoreAfter: c.RestoreAfter, RebalanceAfter: c.RebalanceAfter})
	if c.Enabled() {
		n.runFleetTask(ctx, func(ctx context.Context) { n.fleet.mover.Run(ctx, n.controller, n.fullDisks) })
		n.runFleetTask(ctx, func(ctx context.Context) { liveness.Serve(ctx, n.fleet.options) })
	}
}

// startHeartbeats acquires and renews the broker's lease.
func (n *Node) startHeartbeats(ctx context.Context) {
	if n.agent == nil {
		return
	}
	n.runFleetTask(ctx, func(ctx context.Context) {
		appliedVersion := func() uint64 {
			n.broker.Health().AwaitResponsive(ctx) // a hung broker must lose its lease
			return n.broker.AppliedVersion()
		}
		if err := n.agent.Run(ctx, appliedVersion); err != nil {
			select {
			case n.failed <- err:
			case <-ctx.Done():
			}
		}
	})
}

// announceStop keeps the cluster from giving this node new leadership.
func (n *Node) announceStop(ctx context.Context) {
	n.fleet.graceful = true
	n.sendStopNotice(ctx, (*liveness.Agent).AnnounceStop)
}

// stopFleet stops the heartbeats and the monitor. In a graceful shutdown, it first surrenders the lease.
func (n *Node) stopFleet(ctx context.Context) {
	if n.fleet.graceful {
		n.sendStopNotice(ctx, (*liveness.Agent).Surrender)
	}
	for _, stop := range n.fleet.stops {
		stop()
	}
}

func (n *Node) sendStopNotice(ctx context.Context, send func(*liveness.Agent, context.Context) error) {
	if n.agent == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, stopNoticeTimeout)
	defer cancel()
	if err := send(n.agent, ctx); err != nil {
		n.logger.Info("cannot notify the controller of the shutdown", zap.Error(err))
	}
}
