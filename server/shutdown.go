package server

import (
	"context"
	"errors"
	"os"
	"time"

	"go.uber.org/zap"
)

// ErrForced reports that shutdown aborted requests because it timed out or was interrupted. Acknowledged records are
// not lost.
var ErrForced = errors.New("forced shutdown: some requests were aborted")

// progressInterval is the time between log messages while the Kafka drain is waiting.
const progressInterval = 2 * time.Second

// closeTimeDivisor reserves one fifth of the shutdown timeout for closing logs after clients have drained.
const closeTimeDivisor = 5

// minCloseTime is the time allowed for closing logs even if draining clients used the whole shutdown timeout.
const minCloseTime = 5 * time.Second

// shutdown implements Close. It fails the readiness probe, waits for the predrain delay, drains clients, closes the
// logs, writes the clean-shutdown marker and finally closes the metrics listener. Each value received from interrupt,
// which may be nil, ends the predrain delay or the Kafka drain early.
func (n *Node) shutdown(ctx context.Context, interrupt <-chan struct{}) error {
	n.closeOnce.Do(func() { n.closeErr = n.close(ctx, interrupt) })
	return n.closeErr
}

func (n *Node) close(ctx context.Context, interrupt <-chan struct{}) error {
	start := time.Now()
	if n.admin != nil {
		n.admin.setState(draining)
	}
	if n.api != nil {
		n.api.Drain()
	}
	n.removeReadyFile()
	n.resignController(ctx)
	n.announceStop(ctx)
	n.predrain(ctx, interrupt)
	n.handOver(ctx, interrupt)

	timeout := n.config.ShutdownDrain
	deadline := time.Now().Add(timeout)
	n.logger.Info("draining", zap.Duration("budget", timeout))
	n.stopDevMode()
	n.closeGroups(ctx)
	// API requests are short, and the controller that serves them closes last.
	apiForced := n.drainAPI(ctx, timeout/closeTimeDivisor)
	forced := n.drainKafka(ctx, interrupt, timeout-timeout/closeTimeDivisor)
	forced = errors.Join(forced, n.drainNative(ctx, max(time.Until(deadline)-timeout/closeTimeDivisor, minCloseTime)))

	forced = errors.Join(apiForced, forced)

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
	return errors.Join(forced, failed, n.finishClose())
}

// removeReadyFile deletes the ready file, which must exist only while the node is serving.
func (n *Node) removeReadyFile() {
	if n.config.ReadyFile == "" {
		return
	}
	if err := os.Remove(n.config.ReadyFile); err != nil && !errors.Is(err, os.ErrNotExist) {
		n.logger.Warn("cannot remove ready file", zap.Error(err))
	}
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

// drainKafka closes the Kafka listener, waiting up to timeout for requests in flight and logging progress.
func (n *Node) drainKafka(ctx context.Context, interrupt <-chan struct{}, timeout time.Duration) error {
	if n.kafka == nil {
		return nil
	}
	n.logger.Info("draining Kafka requests", zap.Duration("timeout", timeout))
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan error, 1)
	n.wg.Go(func() { done <- n.kafka.Close(ctx) })
	t := time.NewTimer(timeout)
	defer t.Stop()
	progress := time.NewTicker(progressInterval)
	defer progress.Stop()
	start := time.Now()
	var err error
wait:
	for {
		select {
		case err = <-done:
			break wait
		case <-t.C:
			cancel(errDrainDeadline)
		case <-interrupt:
			cancel(errInterrupted)
		case <-progress.C:
			n.logger.Info("still draining Kafka requests", zap.Float64("connections", n.gauge("felix_kafka_connections")),
				zap.Duration("waited", time.Since(start).Round(time.Second)))
		}
	}
	if err == nil {
		return nil
	}
	n.metrics.drainForced.WithLabelValues(subsystemKafka).Inc()
	n.logger.Warn("Kafka connections aborted", zap.Error(err))
	return errors.Join(ErrForced, err)
}

// gauge returns the value of a registered gauge, or -1 if it does not exist.
func (n *Node) gauge(name string) float64 {
	families, err := n.registry.Gather()
	if err != nil {
		return -1
	}
	for _, f := range families {
		if f.GetName() == name && len(f.GetMetric()) == 1 {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	return -1
}

var (
	errDrainDeadline = errors.New("drain deadline expired")
	errInterrupted   = errors.New("drain interrupted by a second signal")
)

// closeData closes the logs, the controller and the journal, in that order. It writes the clean-shutdown marker only
// if there was no error.
func (n *Node) closeData(ctx context.Context) error {
	if n.stopDiskWatch != nil {
		n.stopDiskWatch()
	}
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
	n.stopFleet(ctx)
	if n.controller != nil {
		if err := n.controller.Close(); err != nil {
			n.metrics.drainForced.WithLabelValues(subsystemController).Inc()
			failed = errors.Join(failed, err)
		}
	}
	if n.journal != nil {
		if failed == nil && n.broker != nil && n.recovered {
			failed = n.journal.MarkCleanShutdown()
		}
		failed = errors.Join(failed, n.journal.Close())
	}
	if n.catalog != nil {
		n.catalog.stop()
	}
	return failed
}

// abortStartup closes everything that a failed startup opened. If it had not opened the logs, the next startup may be
// treated as unclean, which is safe.
func (n *Node) abortStartup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), minCloseTime)
	defer cancel()
	return errors.Join(n.closeFrontEnds(ctx), n.closeData(ctx), n.finishClose())
}

// Abort stops the node as a crash would, for failure tests. It disconnects other nodes and clients without handing
// over leadership or completing requests, and the next start runs crash recovery. Close then does nothing.
func (n *Node) Abort() {
	n.closeOnce.Do(func() {
		expired, cancel := context.WithCancel(context.Background())
		cancel()
		n.recovered = false
		n.removeReadyFile()
		err := errors.Join(n.closePeers(), n.closeFrontEnds(expired), n.closeData(context.Background()), n.finishClose())
		n.logger.Info("aborted", zap.Error(err))
	})
}

// closeFrontEnds closes the client listeners. Requests in flight are aborted when ctx is done.
func (n *Node) closeFrontEnds(ctx context.Context) (failed error) {
	n.stopDevMode()
	n.closeGroups(ctx)
	n.closeConsole()
	if n.api != nil {
		failed = n.api.Close(ctx)
	}
	if n.kafka != nil {
		failed = errors.Join(failed, n.kafka.Close(ctx))
	}
	if n.native != nil {
		failed = errors.Join(failed, n.closeNative(ctx))
	}
	return failed
}

// finishClose closes the peer and metrics listeners, unlocks the data directory and waits for the node's goroutines.
func (n *Node) finishClose() error {
	err := n.closePeers()
	if n.admin != nil {
		err = errors.Join(err, n.admin.close())
	}
	if n.lock != nil {
		err = errors.Join(err, n.lock.Release())
	}
	n.stopReclaim()
	n.wg.Wait()
	return err
}
