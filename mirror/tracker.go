package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	trackInterval  = 5 * time.Second
	configInterval = 30 * time.Second
	// syncedWrites is how often MirroredTopic.SyncedMs is stored per delete.retention.ms. A new leader assumes that the
	// copy is as old as the stored time, so it can lose that fraction of the allowed lag.
	syncedWrites = 16
)

// tracker makes the topics of one mirror follow its source. It runs on the controllers' leader. Two trackers only cause
// redundant commands.
type tracker struct {
	opts   *Options
	logger *zap.Logger

	mu     sync.Mutex
	status *trackerStatus // nil unless this node is tracking
}

// trackerStatus is the outcome of a tracker's last round. It is immutable.
type trackerStatus struct {
	Mirror  string
	Error   string
	Skipped []apitypes.MirrorSkipped
}

func (t *tracker) current() *trackerStatus {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.status
}

func (t *tracker) publish(status *trackerStatus) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.status = status
}

// run tracks m whenever this node leads the controllers, until ctx is done. If control is nil, it does not contact the
// source.
func (t *tracker) run(ctx context.Context, m *metadata.Mirror, control *client) {
	defer t.publish(nil)
	var configsRead time.Time
	for ctx.Err() == nil {
		if !t.opts.Leading() {
			t.publish(nil)
			configsRead = time.Time{}
			_ = await.Sleep(ctx, time.Second)
			continue
		}
		allConfigs := time.Since(configsRead) >= configInterval
		if t.track(ctx, m, control, allConfigs) && allConfigs {
			configsRead = time.Now()
		}
		_ = await.Sleep(ctx, trackInterval)
	}
}

// track runs one round, and reports whether it has read the source.
func (t *tracker) track(ctx context.Context, m *metadata.Mirror, control *client, allConfigs bool) bool {
	limited, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	last, status := cmp.Or(t.current(), &trackerStatus{}), &trackerStatus{Mirror: m.Name}
	var err error
	if control != nil {
		status.Skipped, err = t.followSource(limited, m, control, allConfigs)
	}
	if !allConfigs || err != nil {
		status.Skipped = keepSkipped(t.opts.Controller.Image(), m, last.Skipped, status.Skipped)
	}
	if err != nil {
		status.Error = err.Error()
	}
	if status.Error != last.Error && ctx.Err() == nil {
		if err != nil {
			t.logger.Warn("cannot read the source's topics; will retry", zap.Error(err))
		} else {
			t.logger.Info("reading the source's topics again")
		}
	}
	t.publish(status)
	t.storeProgress(ctx, m)
	return err == nil
}

// keepSkipped adds the earlier entries about existing copies to now. They concern configs, which most rounds omit.
func keepSkipped(image *metadata.Image, m *metadata.Mirror, earlier, now []apitypes.MirrorSkipped) []apitypes.MirrorSkipped {
	current := map[string]bool{}
	for _, s := range now {
		current[s.Topic] = true
	}
	for _, s := range earlier {
		namespace, stream := ids.ParseStreamName(s.Topic)
		if t := image.Topic(m.Tenant, namespace, stream); t != nil && t.Copying() && !current[s.Topic] {
			now = append(now, s)
		}
	}
	slices.SortStableFunc(now, func(a, b apitypes.MirrorSkipped) int { return strings.Compare(a.Topic, b.Topic) })
	return now
}

// followSource creates and updates topics, and returns what it has left out.
func (t *tracker) followSource(
	ctx context.Context, m *metadata.Mirror, control *client, allConfigs bool,
) ([]apitypes.MirrorSkipped, error) {
	started := t.opts.Now()
	d, err := discover(ctx, control, t.opts.Controller.Image(), m, allConfigs)
	if err != nil {
		return nil, err
	}
	for topics := range slices.Chunk(slices.DeleteFunc(d.topics, (*sourceTopic).isCurrent), topicsPerRequest) {
		changes := make([]metadata.SourceTopic, len(topics))
		for i, topic := range topics {
			changes[i] = t.changeOf(topic, started)
		}
		results, err := t.propose(ctx, m, changes)
		if err != nil {
			return d.skipped, fmt.Errorf("cannot store the source's topics: %w", err)
		}
		for i, topic := range topics {
			if results[i].Err != nil {
				d.skip(topic.name, results[i].Err)
			} else if topic.local == nil {
				t.logger.Info("copying a topic", zap.String("topic", topic.name), zap.Int32("partitions", topic.partitions))
			}
		}
	}
	return d.skipped, nil
}

// isCurrent reports whether the copy exists, and has the source's partitions and configs.
func (t *sourceTopic) isCurrent() bool {
	if t.local == nil || int(t.partitions) > len(t.local.Partitions) {
		return false
	}
	mirrored := maps.Clone(t.local.Overrides)
	maps.DeleteFunc(mirrored, func(name, _ string) bool { return !metadata.IsMirroredConfig(name) })
	return len(t.configs) == 0 || maps.Equal(mirrored, t.configs)
}

func (t *tracker) changeOf(topic *sourceTopic, now time.Time) metadata.SourceTopic {
	change := metadata.SourceTopic{Partitions: topic.partitions, Configs: topic.configs}
	if topic.local != nil {
		change.ID = topic.local.ID
		return change
	}
	change.ID, change.SyncedMs = ids.NewTopicID(), now.UnixMilli()
	change.New = &metadata.NewSourceTopic{
		Name: topic.name, SourceID: topic.id, Epoch: topic.epoch, Starts: topic.starts,
		ReplicationFactor: int16(t.opts.DefaultReplicationFactor()),
	}
	return change
}

// storeProgress stores how recent each copy is, for the next leaders of its partitions.
func (t *tracker) storeProgress(ctx context.Context, m *metadata.Mirror) {
	topics := m.TopicsIn(t.opts.Controller.Image())
	if len(topics) == 0 {
		return
	}
	shards := t.opts.collect(ctx).shards
	var changes []metadata.SourceTopic
	for _, topic := range topics {
		change := metadata.SourceTopic{ID: topic.ID, SyncedMs: t.opts.Now().UnixMilli(), Copied: true}
		for p := range int32(len(topic.Partitions)) {
			s := shards[topic.Shard(p)] // zero if its leader did not respond, which changes nothing
			change.SyncedMs, change.Copied = min(change.SyncedMs, s.SyncedMs), change.Copied && s.Copied
		}
		// Only compaction needs a recent time, but any topic can become compacted.
		interval := topic.Config.DeleteRetentionMs / syncedWrites
		if !topic.Config.CleanupCompact {
			interval = max(interval, time.Hour.Milliseconds())
		}
		outdated := change.SyncedMs-topic.Mirror.SyncedMs > interval
		if topic.Copying() && (outdated || change.Copied && !topic.Mirror.Copied) {
			changes = append(changes, change)
		}
	}
	for chunk := range slices.Chunk(changes, topicsPerRequest) {
		_, _ = t.propose(ctx, m, chunk) // the next round repeats it
	}
}

// propose returns one result for each change.
func (t *tracker) propose(
	ctx context.Context, m *metadata.Mirror, changes []metadata.SourceTopic,
) ([]metadata.ItemResult, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	// The guard applies the limit on the metadata's memory, which a source with very many topics could exceed.
	cmd := metadata.Guarded{
		Tenant: m.Tenant, Operator: true, Command: metadata.SyncMirror{Name: m.Name, ClusterID: m.ClusterID, Topics: changes},
	}
	if tenant := t.opts.Controller.Image().Tenant(m.Tenant); tenant != nil {
		cmd.Incarnation = tenant.Incarnation
	}
	res, err := t.opts.Controller.Propose(ctx, cmd)
	return res.Items, cmp.Or(err, res.Err)
}
