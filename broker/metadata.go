package broker

import (
	"context"
	"errors"
	"math"
	"os"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

// reconcileOpened applies any change or deletion of a topic that raced with opening one of its shards. The image with
// that change may have been applied before the shard was registered.
func (b *Broker) reconcileOpened(opened *cluster.Topic) error {
	now := b.Image().TopicByID(opened.ID)
	if now == opened {
		return nil
	}
	b.applyMu.Lock()
	defer b.applyMu.Unlock()
	if now = b.Image().TopicByID(opened.ID); now == nil {
		b.deleteTopic(opened)
		return ErrUnknownShard
	}
	b.applyTopic(now)
	return nil
}

// watchMetadata applies each new metadata image until ctx is done.
func (b *Broker) watchMetadata(ctx context.Context) {
	for {
		changed := b.opts.Metadata.Changed()
		b.applyLatestImage()
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// applyLatestImage updates the open shards to match the latest metadata. Admin calls run it before returning, so
// their change is in effect when the client gets the response.
func (b *Broker) applyLatestImage() {
	b.applyMu.Lock()
	defer b.applyMu.Unlock()
	img := b.opts.Metadata.Image()
	if img == b.applied {
		return
	}
	cluster.Diff(b.applied, img, func(old, now *cluster.Topic) {
		if now != nil {
			b.warnInapplicable(old, now)
			b.applyTopic(now)
		}
	})
	cluster.Diff(b.applied, img, func(old, now *cluster.Topic) {
		if now == nil {
			b.deleteTopic(old)
		}
	})
	b.warnInapplicableDefaults(b.applied.Defaults(), img.Defaults())
	b.applied = img
	b.leadership.broadcast()
}

// warnInapplicable warns about each config that has no effect in Felix and was set or changed between the topic
// versions old and now. old is nil for a new topic.
func (b *Broker) warnInapplicable(old, now *cluster.Topic) {
	for name, value := range now.Overrides {
		d := cluster.TopicConfigByName(name)
		if d != nil && d.Inapplicable() != "" && (old == nil || old.Overrides[name] != value) {
			b.logger.Warn("topic config has no effect", zap.String("stream", now.FullName()),
				zap.String("config", name), zap.String("reason", d.Inapplicable()))
		}
	}
}

// warnInapplicableDefaults warns about each config that has no effect in Felix and whose cluster-wide default
// changed.
func (b *Broker) warnInapplicableDefaults(old, now *cluster.TopicConfig) {
	for _, d := range cluster.TopicConfigs() {
		if d.Inapplicable() != "" && d.Value(old) != d.Value(now) {
			b.logger.Warn("topic config has no effect", zap.String("config", d.Name), zap.String("reason", d.Inapplicable()))
		}
	}
}

// applyTopic applies t's config and leadership to its open shards.
func (b *Broker) applyTopic(t *cluster.Topic) {
	for _, s := range b.registry.shardsOf(t.ID) {
		s.topic.Store(t)
		if s.log != nil {
			s.log.SetConfig(s.logConfig())
			s.replica.SetSyncRecords(t.Config.SyncRecords())
		}
		p := &t.Partitions[s.id.Partition]
		if p.Leader == b.opts.Self {
			if term := s.becomeLeader(t); term != s.term {
				b.registry.replace(&Shard{localShard: s.localShard, term: term})
			}
			continue
		}
		s.replica.Resign(p.Epoch, p.Leader)
		if s.ring != nil {
			s.ring.Reset() // the new leader starts an unrelated sequence of records
		}
	}
}

// deleteTopic closes a deleted topic's shards and removes their files.
func (b *Broker) deleteTopic(t *cluster.Topic) {
	for _, s := range b.registry.removeTopic(t.ID) {
		b.metrics.shardsOpen.Dec()
		if err := s.replica.Delete(); err != nil {
			b.logger.Error("failed to remove files of deleted shard", zap.String("stream", s.streamName()),
				zap.Int32("shard", s.id.Partition), zap.Error(err))
		}
	}
	b.metrics.shardsFailed.Sub(float64(b.openFailures.removeTopic(t.ID)))
	b.faults.removeTopic(t.ID)
	if t.Durable {
		b.removeFiles(t.ID)
	}
}

// removeFiles removes a deleted topic's remaining files. After a failure, the next retention pass or the next start
// retries it.
func (b *Broker) removeFiles(id ids.TopicID) {
	b.pendingRemovals.Delete(id)
	fs := b.opts.Shared.FS
	if err := log.RemoveDir(fs, b.topicDir(id)); err != nil && !errors.Is(err, os.ErrNotExist) {
		b.pendingRemovals.Store(id, nil)
		b.logger.Error("failed to remove files of deleted topic", zap.Stringer("topic_id", id), zap.Error(err))
		return
	}
	if err := b.opts.Shared.Journal.DeleteTopic(id); err != nil {
		b.pendingRemovals.Store(id, nil)
		b.logger.Error("failed to remove deleted topic from journal", zap.Stringer("topic_id", id), zap.Error(err))
	}
}

// queueSegmentBytes is the segment size of a queue state log. It is small because the active segment is not compacted.
const queueSegmentBytes = 8 << 20

// logConfig returns the config of the shard's log. A queue state log takes only the sync settings from its topic.
func (s *Shard) logConfig() log.Config {
	c := logConfig(s.Topic().Config)
	if s.id.Kind != ids.QueueLog {
		return c
	}
	return log.Config{
		SegmentBytes: queueSegmentBytes, RetentionBytes: -1, RetentionAge: -1,
		Compact: true, MinCleanableRatio: 0.1, DeleteRetention: time.Minute,
		SyncAge: c.SyncAge, SyncOnOpen: c.SyncOnOpen,
	}
}

// logConfig converts a topic config to a log config.
func logConfig(c *cluster.TopicConfig) log.Config {
	var syncAge time.Duration
	if c.SyncMs != math.MaxInt64 {
		syncAge = milliseconds(c.SyncMs)
	}
	return log.Config{
		SegmentBytes:       c.SegmentBytes,
		SegmentAge:         milliseconds(c.SegmentMs),
		RetentionBytes:     retentionBytes(c.RetentionBytes),
		RetentionAge:       milliseconds(c.RetentionMs),
		Delete:             c.CleanupDelete,
		Compact:            c.CleanupCompact,
		DeleteRetention:    milliseconds(c.DeleteRetentionMs),
		MinCompactionLag:   milliseconds(c.MinCompactionLagMs),
		MaxCompactionLag:   milliseconds(c.MaxCompactionLagMs),
		MinCleanableRatio:  c.MinCleanableDirtyRatio,
		IndexIntervalBytes: int(c.IndexIntervalBytes),
		Preallocate:        c.Preallocate,
		SyncAge:            syncAge,
		SyncOnOpen:         syncAge > 0 || c.SyncRecords() > 0,
	}
}

// milliseconds converts ms to a duration, saturating on overflow. A negative value, meaning unlimited, stays
// negative.
func milliseconds(ms int64) time.Duration {
	const limit = int64(1<<63-1) / int64(time.Millisecond)
	return time.Duration(min(ms, limit)) * time.Millisecond
}

// retentionBytes converts Kafka's retention.bytes to the log's setting. Zero keeps only the active segment in Kafka
// but means unlimited to the log, so it becomes 1.
func retentionBytes(n int64) int64 {
	if n == 0 {
		return 1
	}
	return n
}
