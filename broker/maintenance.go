package broker

import (
	"context"
	"time"

	"go.uber.org/zap"
)

// maintenanceLoop calls MaintainOnce periodically until ctx is done. One loop serves all shards, so an idle shard
// needs no timer.
func (b *Broker) maintenanceLoop(ctx context.Context) {
	t := time.NewTicker(b.opts.MaintenanceInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			b.MaintainOnce(ctx)
		}
	}
}

// MaintainOnce runs retention, time-based segment rolling and compaction on each open shard in turn. A failure is
// logged and counted, and does not stop the pass.
func (b *Broker) MaintainOnce(ctx context.Context) {
	for _, s := range b.registry.all() {
		if ctx.Err() != nil {
			return
		}
		if s.log == nil {
			continue
		}
		if _, err := s.log.Maintain(ctx); err != nil && ctx.Err() == nil {
			b.metrics.maintenanceFailures.Inc()
			b.logger.Warn("maintenance failed", zap.String("stream", s.streamName()),
				zap.Int32("shard", s.id.Partition), zap.Error(err))
		}
	}
}
