package broker

import (
	"context"
	"math"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// reconcileOpened applies any change or deletion of a topic that raced with opening one of its shards. The image with
// that change may have been applied before the shard was registered.
func (b *Broker) reconcileOpened(s *localShard) error {
	if b.Image().TopicByID(s.id.Topic) == s.Topic() {
		return nil
	}
	b.applyMu.Lock()
	defer b.applyMu.Unlock()
	t := b.Image().TopicByID(s.id.Topic)
	if t == nil {
		b.deleted = append(b.deleted, s.Topic())
		b.removalsPending.fire()
		return ErrUnknownShard
	}
	s.applyTopic(t)
	return nil
}

// watchMetadata applies each new metadata image until ctx is done.
func (b *Broker) watchMetadata(ctx context.Context) {
	for {
		changed := b.opts.Metadata.Changed()
		b.applyImage()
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
	b.applyImage()
	b.removeDeleted()
}

// applyImage applies the latest metadata. It leaves all I/O to other goroutines, so that no failover waits for a disk.
func (b *Broker) applyImage() {
	if b.Image() == b.applied.Load() {
		return
	}
	b.applyMu.Lock()
	defer b.applyMu.Unlock()
	previous, img := b.applied.Load(), b.Image()
	if img == previous {
		return
	}
	if b.transport != nil {
		b.transport.SetNodes(img.Nodes())
	}
	b.manager.ApplyImage(img)
	metadata.Diff(previous, img, func(old, now *metadata.Topic) {
		if now == nil {
			b.deleted = append(b.deleted, old)
			b.removalsPending.fire()
			return
		}
		b.warnInapplicable(old, now)
		for _, s := range b.registry.shardsOf(now.ID) {
			s.applyTopic(now)
		}
	})
	b.warnInapplicableDefaults(previous.Defaults(), img.Defaults())
	b.quotas.accounts.Refresh()
	b.applied.Store(img)
	b.host.MetadataChanged()
	b.leaders.changed.Broadcast()
}

// AppliedVersion returns the version of the latest metadata image that is in effect for this node's shards.
func (b *Broker) AppliedVersion() uint64 { return b.applied.Load().Version() }

// removeDeleted removes the topics whose deletion has been applied, and reports whether there were any.
func (b *Broker) removeDeleted() bool {
	b.removeMu.Lock()
	defer b.removeMu.Unlock()
	b.applyMu.Lock()
	topics := b.deleted
	b.deleted = nil
	b.applyMu.Unlock()
	for _, t := range topics {
		b.deleteTopic(t)
	}
	if len(topics) > 0 {
		b.host.DropDeleted(context.Background())
	}
	return len(topics) > 0
}

// warnInapplicable warns about each config that has no effect in Felix and was set or changed between the topic
// versions old and now. old is nil for a new topic.
func (b *Broker) warnInapplicable(old, now *metadata.Topic) {
	for name, value := range now.Overrides {
		d := kafkaconfig.TopicConfigByName(name)
		if d != nil && d.Inapplicable() != "" && (old == nil || old.Overrides[name] != value) {
			b.logger.Warn("topic config has no effect", zap.String("stream", now.FullName()),
				zap.String("config", name), zap.String("reason", d.Inapplicable()))
		}
	}
}

// warnInapplicableDefaults warns about each config that has no effect in Felix and whose cluster-wide default
// changed.
func (b *Broker) warnInapplicableDefaults(old, now *kafkaconfig.TopicConfig) {
	for _, d := range kafkaconfig.TopicConfigs() {
		if d.Inapplicable() != "" && d.Value(old) != d.Value(now) {
			b.logger.Warn("topic config has no effect", zap.String("config", d.Name), zap.String("reason", d.Inapplicable()))
		}
	}
}

// applyTopic applies a new version of the shard's topic.
func (s *localShard) applyTopic(t *metadata.Topic) {
	old := s.topic.Swap(t)
	// A mirror's copy also gets a new log config when its own retention starts or stops applying.
	configChanged := old.Config != t.Config || old.FollowsSourceStart() != t.FollowsSourceStart()
	if s.log != nil && configChanged {
		s.log.SetConfig(s.logConfig())
		s.replica.SetSyncRecords(t.Config.SyncRecords())
		was, now := old.Config, t.Config
		limitsChanged := was.RetentionBytes != now.RetentionBytes || was.RetentionMs != now.RetentionMs ||
			old.KeptJobBytes() != t.KeptJobBytes()
		// A failover must not trigger retention: a copy is read-only until then, so the operator has had no chance
		// to raise its limits. The periodic pass applies them, and the operator can postpone that pass.
		if limitsChanged || was.CleanupDelete != now.CleanupDelete || old.Tiered() != t.Tiered() {
			s.b.retention.watch(s.id, true)
		}
	}
}

// deleteTopic closes a deleted topic's shards and removes their files.
func (b *Broker) deleteTopic(t *metadata.Topic) {
	for _, s := range b.registry.removeTopic(t.ID) {
		b.metrics.shardsOpen.Dec()
		if err := s.replica.Delete(); err != nil {
			s.logger().Error("failed to remove files of deleted shard",
				zap.Int32("shard", s.id.Partition), zap.Error(err))
		}
	}
	b.metrics.shardsFailed.Sub(float64(b.faults.openFailures.removeTopic(t.ID)))
	b.faults.removeTopic(t.ID)
	if t.Durable {
		b.files.removeTopic(t.ID)
	}
}

// queueSegmentBytes is the segment size of a queue state log. It is small because the active segment is not compacted.
const queueSegmentBytes = 8 << 20

func (s *localShard) logConfig() log.Config { return LogConfig(s.Topic(), s.id.Kind) }

// LogConfig returns the config of a topic's logs. A queue state log takes only the sync settings from its topic.
func LogConfig(t *metadata.Topic, kind ids.LogKind) log.Config {
	c := logConfig(t.Config)
	c.Delete = c.Delete && !t.FollowsSourceStart()
	if t.Tiered() {
		c.Delete, c.Compact = false, false // package tier decides the local start
		c.SegmentBytes = t.TieredSegmentBytes()
	}
	if t.StoresCache() {
		c.ReserveUse = log.ReserveForTombstones
		c.MaxDeletionLag, c.MaxCompactionLag = c.MaxCompactionLag, 0 // a cache without deletions is not rewritten
	} else if t.Internal {
		c.ReserveUse = log.ReserveForAll
	}
	if kind != ids.QueueLog {
		return c
	}
	return log.Config{
		SegmentBytes: queueSegmentBytes, RetentionBytes: -1, RetentionAge: -1,
		Compact: true, MinCleanableRatio: 0.1, DeleteRetention: time.Minute,
		SyncAge: c.SyncAge, SyncOnOpen: c.SyncOnOpen, ReserveUse: log.ReserveForAll,
	}
}

// logConfig converts a topic config to a log config.
func logConfig(c *kafkaconfig.TopicConfig) log.Config {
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
		IDWindow:           milliseconds(c.IDWindowMs),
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
