package broker

import (
	"context"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// MaintainOnce runs retention, time-based segment rolling and compaction on the open shards. A failure is logged and
// counted, and does not stop the pass.
func (b *Broker) MaintainOnce(ctx context.Context) {
	b.enforceRetention(ctx)
	b.compact(ctx, true)
	b.compact(ctx, false)
}

// enforceRetention deletes expired segments. It also retries failed opens and the removal of deleted topics.
func (b *Broker) enforceRetention(ctx context.Context) {
	b.retryFailedOpens()
	b.files.retryRemovals()
	b.issueCleanups(ctx)
	for _, s := range b.registry.all() {
		if s.ring != nil {
			s.ring.ExpireProducers()
		}
		if s.log != nil && ctx.Err() == nil {
			_, err := s.log.EnforceRetention(ctx)
			b.reportMaintenance(ctx, s, err)
		}
	}
}

// issueCleanups decides what retention and compaction may remove from the logs that this node leads.
func (b *Broker) issueCleanups(ctx context.Context) {
	plans, now := map[*localShard]replica.Cleanup{}, b.opts.ClusterNow()
	for _, s := range b.registry.all() {
		if plan, ok := s.replica.PlanCleanup(s.logConfig(), now); ok {
			plans[s] = plan
		}
	}
	if len(plans) == 0 || !b.confirmCleanups(ctx, now, max(confirmTimeout, b.opts.MaintenanceInterval)) {
		return
	}
	var g errgroup.Group
	g.SetLimit(b.opts.DiskConcurrency) // concurrent plans share their syncs of the journal
	for s, plan := range plans {
		g.Go(func() error {
			b.reportMaintenance(ctx, s, b.issueCleanup(ctx, s, plan))
			return nil
		})
	}
	_ = g.Wait()
}

// confirmCleanups applies the latest metadata, and reports whether the plans for the time now may be issued.
func (b *Broker) confirmCleanups(ctx context.Context, now time.Time, timeout time.Duration) bool {
	err := b.confirmMetadata(ctx, now, timeout)
	if err != nil && ctx.Err() == nil {
		b.metrics.maintenanceFailures.Inc()
		b.logger.Warn("retention and compaction are suspended", zap.Error(err))
	}
	return err == nil
}

// confirmMetadata applies the latest metadata. It fails unless the cluster's time has reached now.
func (b *Broker) confirmMetadata(ctx context.Context, now time.Time, timeout time.Duration) error {
	if c := b.opts.Cluster; c != nil {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		// Without this, a partitioned node could act as a deposed leader, or on a limit that has since been raised.
		if err := c.ConfirmCleanup(ctx, now); err != nil {
			return err
		}
	}
	b.applyImage()
	return nil
}

// issueCleanup issues a plan that was made before a successful call to confirmCleanups.
func (b *Broker) issueCleanup(ctx context.Context, s *localShard, plan replica.Cleanup) error {
	if t := b.applied.Load().TopicByID(s.id.Topic); t != nil && ctx.Err() == nil {
		return plan.Issue(LogConfig(t, s.id.Kind))
	}
	return nil
}

// compact compacts either the internal logs or all other compacted logs, one at a time. The internal logs hold the
// state of groups, transactions and queues. A cache does not count as internal, because it can be as large as a topic.
func (b *Broker) compact(ctx context.Context, internal bool) {
	for _, s := range b.registry.all() {
		isInternal := s.id.Kind == ids.QueueLog || metadata.IsCoordinatorTopic(s.id.Topic)
		if isInternal == internal && s.log != nil && s.logConfig().Compact && ctx.Err() == nil {
			_, err := s.log.Maintain(ctx)
			b.reportMaintenance(ctx, s, err)
		}
	}
}

// reportMaintenance logs and counts a retention or compaction error. It does nothing if err is nil or ctx is done.
func (b *Broker) reportMaintenance(ctx context.Context, s *localShard, err error) {
	if err != nil && ctx.Err() == nil {
		b.metrics.maintenanceFailures.Inc()
		s.logger().Warn("maintenance failed",
			zap.Int32("shard", s.id.Partition), zap.Error(err))
	}
}
