package server

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"
)

// ErrForced reports that shutdown aborted requests because it timed out or was interrupted. Acknowledged records are
// not lost.
var ErrForced = errors.New("forced shutdown: some requests were aborted")

// closeTimeDivisor reserves one fifth of the shutdown timeout for closing logs after clients have drained.
const closeTimeDivisor = 5

// minCloseTime is the time allowed for closing logs even if draining clients used the whole shutdown timeout.
const minCloseTime = 5 * time.Second

// shutdown implements Close. It waits for other nodes if configured, fails the readiness probe, waits for the predrain
// delay, drains clients, closes the logs, writes the clean-shutdown marker and finally closes the metrics listener.
// Each value received from interrupt, which may be nil, ends one of the waits early.
func (n *Node) shutdown(ctx context.Context, interrupt <-chan struct{}) error {
	n.closeOnce.Do(func() { n.closeErr = n.close(ctx, interrupt) })
	return n.closeErr
}

func (n *Node) close(ctx context.Context, interrupt <-chan struct{}) error {
	n.waitForPeers(ctx, interrupt)
	n.liveness.stopGate.SetStopping()
	start := time.Now()
	n.services.setHTTPReady(false)
	if n.admin != nil {
		n.admin.setState(draining)
	}
	if n.services.api != nil {
		n.services.api.Drain()
	}
	n.listeners.removeReadyFile(n.logger)
	n.resignController(ctx)
	n.liveness.announceStop(ctx)
	n.predrain(ctx, interrupt)
	n.handOver(ctx, interrupt)

	timeout := n.config.ShutdownDrain
	deadline := time.Now().Add(timeout)
	n.logger.Info("draining", zap.Duration("budget", timeout))
	forced := n.services.drain(ctx, interrupt, deadline)

	if n.broker != nil {
		n.broker.Tier().Release(ctx)
	}

	rest, cancel := context.WithTimeout(ctx, max(time.Until(deadline), minCloseTime))
	defer cancel()
	failed := n.closeData(rest)

	elapsed := time.Since(start)
	n.metrics.drainMillis.Set(float64(elapsed.Milliseconds()))
	switch {
	case failed != nil:
		n.logger.Error("stopped with errors", zap.Duration("took", elapsed), zap.Error(failed))
	case forced != nil:
		n.logger.Warn("shutdown forced", zap.Duration("took", elapsed), zap.Error(forced))
	default:
		n.logger.Info("drain complete", zap.Duration("took", elapsed))
	}
	if n.liveness.removed {
		// The other nodes reject this one, so requests that depend on them could not have completed.
		forced = nil
	}
	return errors.Join(forced, failed, n.finishClose())
}

// waitForPeers keeps serving while another node is down, up to the configured limit.
func (n *Node) waitForPeers(ctx context.Context, interrupt <-chan struct{}) {
	limit := n.config.Cluster.PeerWaitTimeout
	if limit == 0 || n.peers == nil || n.liveness.failed {
		return
	}
	ctx, cancel := n.tasks.interruptible(ctx, limit, interrupt)
	defer cancel()
	n.liveness.stopGate.Wait(ctx, n.clusterHealth(), n.logger)
}

// interruptible returns a context that ends after timeout, or with the next value from interrupt.
func (t *tasks) interruptible(
	ctx context.Context, timeout time.Duration, interrupt <-chan struct{},
) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	t.wg.Go(func() {
		select {
		case <-interrupt:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, cancel
}

// predrain keeps serving for the configured delay, so that load balancers can notice the failing readiness probe.
func (n *Node) predrain(ctx context.Context, interrupt <-chan struct{}) {
	if n.config.ShutdownPredrain == 0 {
		return
	}
	n.logger.Info("delaying drain for load balancers", zap.Duration("predrain", n.config.ShutdownPredrain))
	t := time.NewTimer(n.config.ShutdownPredrain)
	defer t.Stop()
	select {
	case <-t.C:
	case <-interrupt:
		n.logger.Info("predrain interrupted by a second signal")
	case <-ctx.Done():
	}
}

// handOver moves this node's leaderships to other nodes while its listeners still serve and redirect clients. A value
// from interrupt ends the wait.
func (n *Node) handOver(ctx context.Context, interrupt <-chan struct{}) {
	timeout := n.config.Cluster.HandoffTimeout
	if n.liveness.agent == nil || timeout == 0 {
		return
	}
	ctx, cancel := n.tasks.interruptible(ctx, timeout, interrupt)
	defer cancel()
	n.logger.Info("handing over leadership", zap.Duration("timeout", timeout))
	if remaining := n.broker.Health().HandOver(ctx); remaining > 0 {
		n.logger.Warn("some shards were not handed over and will fail over", zap.Int("shards", remaining))
	}
}

// closeData closes the logs, the controller and the journal, in that order. It writes the clean-shutdown marker only
// if there was no error.
func (n *Node) closeData(ctx context.Context) error {
	n.data.stopWatchingSpace()
	var failed error
	if n.broker != nil {
		n.logger.Info("syncing and closing logs")
		if err := n.broker.Close(ctx); err != nil {
			n.metrics.drainForced.WithLabelValues(subsystemBroker).Inc()
			failed = errors.Join(failed, err)
		}
	}
	if n.shared != nil {
		n.shared.Syncer.Close()
	}
	n.data.redo.Close()
	n.liveness.surrender(ctx)
	n.tasks.stop()
	if n.controller != nil {
		if err := n.controller.Close(); err != nil {
			n.metrics.drainForced.WithLabelValues(subsystemController).Inc()
			failed = errors.Join(failed, err)
		}
	}
	if n.data.journal != nil {
		if failed == nil && n.broker != nil && n.data.recovered {
			failed = n.data.journal.MarkCleanShutdown()
		}
		failed = errors.Join(failed, n.data.journal.Close())
	}
	if n.catalog != nil {
		n.catalog.stop()
	}
	if n.shared != nil {
		n.shared.Reclaimer.Close() // last, because it can be slow and the shutdown is clean without it
	}
	return failed
}

// abortStartup closes everything that a failed startup opened. If it had not opened the logs, the next startup may be
// treated as unclean, which is safe.
func (n *Node) abortStartup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), minCloseTime)
	defer cancel()
	return errors.Join(n.services.close(ctx), n.closeData(ctx), n.finishClose())
}

// Abort stops the node as a crash would, for failure tests. It disconnects other nodes and clients without handing
// over leadership or completing requests, and the next start runs crash recovery. Close then does nothing.
func (n *Node) Abort() {
	n.closeOnce.Do(func() {
		expired, cancel := context.WithCancel(context.Background())
		cancel()
		n.data.recovered = false
		n.listeners.removeReadyFile(n.logger)
		err := errors.Join(n.closePeers(), n.services.close(expired), n.closeData(context.Background()), n.finishClose())
		n.logger.Info("aborted", zap.Error(err))
	})
}

// finishClose closes the peer and metrics listeners, unlocks the data directory and waits for the node's goroutines.
func (n *Node) finishClose() error {
	err := n.closePeers()
	if n.admin != nil {
		err = errors.Join(err, n.admin.close())
	}
	if n.data.lock != nil {
		err = errors.Join(err, n.data.lock.Release())
	}
	n.stopReclaim()
	n.tasks.wg.Wait()
	return err
}
