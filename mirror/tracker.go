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

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

const (
	trackInterval  = 5 * time.Second
	minPause       = time.Second // between two rounds
	configInterval = 30 * time.Second
	// syncedWrites is how often MirroredTopic.SyncedMs is stored per delete.retention.ms. A new leader assumes that the
	// copy is as old as the stored time, so it can lose that fraction of the allowed lag.
	syncedWrites = 16
	// maxPostponement is how long a topic delays all offsets if its copy cannot begin, or the source stops listing it.
	// A new topic may only lack a leader, and a broker may have outdated metadata.
	maxPostponement = 30 * time.Second
	// maxStall is how long the copies may keep every record because no snapshot applies.
	maxStall = time.Hour
	// maxRisks limits trackerStatus.Risks.
	maxRisks = 1000
)

// tracker makes the topics, group offsets, schedules and schemas of one mirror follow its source, and completes its
// promotions. It runs on the controllers' leader. Two trackers only cause redundant commands, and offsets that are
// briefly older.
type tracker struct {
	opts   *Options
	dialer network.Dialer
	logger *zap.Logger

	schemasMu sync.Mutex      // serializes the changes of the registry
	registry  *sourceRegistry // guarded by schemasMu; nil if there is none
	progress  progressTable
	schedules scheduleCopies

	mu      sync.Mutex
	leading bool
	resumed bool // the mirror had copies before this node began to track it
	status  trackerStatus
	newest  *sourceSnapshot // the latest that has read the groups; it outlasts a pause
	// responded is the time of the source's last response, or else of the start of the tracking.
	responded time.Time
}

// trackerStatus is the outcome of a tracker's latest work. Its slices are immutable.
type trackerStatus struct {
	Mirror  string
	Error   string
	Skipped []mirrortypes.MirrorSkipped

	ReadMs int64 // when the latest reading of the source's topics began; 0 if there is none
	// Uncopied lists the first of UncopiedCount topics that the mirror selects but does not copy.
	Uncopied      []mirrortypes.MirrorSkipped
	UncopiedCount int
	Deleted       []string       // failed topics whose name the source does not have
	Written       []writtenTopic // topics that have grown within recentWrite before that reading

	SnapshotMs     int64  // when the latest snapshot that has applied was read; 0 if none has
	SinceMs        int64  // when this node began to track
	Groups         int    // that have taken offsets from that snapshot
	OffsetsProblem string // why no snapshot can apply
	GroupProblems  []string
	LocalGroups    []string // of the source, which have committed other offsets here
	GroupsOnBoth   []string // which have members on both clusters
	Promotion      string   // what the promotion waits for
	WrittenLater   []string // promoted topics that have grown on the source
	Schemas        int      // versions in the source's registry
	SchemasProblem string   // why the copy fails as a whole
	// SchemaConflicts has one entry for each subject that the latest complete copy left different from the source's.
	SchemaConflicts []string
	// SchemasMissing has one entry for each of those subjects whose IDs may not all be served as on the source.
	SchemasMissing  []string
	SchemasUnlisted string // see importer.Import.Unlisted
	SchemasProgress string // of the running copy

	// SchedulesChecked is set once Schedules is valid. That lists the topics that have schedules, or a problem.
	SchedulesChecked bool
	Schedules        []scheduleStatus

	// These are from the latest reading, even if it has not applied.
	Delays           []note   // see sourceSnapshot.delays
	Risks            []note   // groups and queues that may start at the wrong place after a stop
	OmittedSettings  []note   // of queues and groups, and the pauses of schedules
	GroupsOnSource   []string // which have members there
	UnreadableGroups []string // the problem of each waiting group whose offsets the source withholds
}

type writtenTopic struct {
	Topic string
	AtMs  int64 // when a reading first found its latest end
}

// round is the state that one round of a tracker passes to the next.
type round struct {
	configsRead     time.Time
	pending         *sourceSnapshot      // the oldest that has not applied; a newer one might never be reached
	postponed       map[string]time.Time // since when each of discovery.postponed has been that
	promotion       promotion
	schemasCopied   time.Time // by the promotion
	schedulesCopied time.Time // likewise
	foreignSource   bool      // the source is known not to be Felix
	newGroups       string    // the result of checkNewGroups
	offline         error     // the result of checkCoordinators

	ticks  tickScans
	hidden map[string]time.Time // since when the source has not listed each topic that is being copied

	queueSettings, groupSettings settingsCopy // the latest of each
}

func (t *tracker) current() trackerStatus {
	status, _ := t.report()
	return status
}

// report returns the status, and whether this node is tracking.
func (t *tracker) report() (_ trackerStatus, leading bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.status, t.leading
}

func (t *tracker) update(change func(*trackerStatus)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(&t.status)
}

func (t *tracker) setLeading(m *metadata.Mirror, leading bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.leading != leading {
		t.leading, t.status, t.newest = leading, trackerStatus{SinceMs: t.opts.Now().UnixMilli()}, nil
		t.responded = time.Now()
		t.resumed = len(m.TopicsIn(t.opts.Controller.Image())) > 0
	}
	// The other fields outlast a change of the mirror's settings.
	t.status.Mirror, t.status.Error, t.status.Promotion, t.status.SchemasProblem = m.Name, "", "", ""
}

// run tracks m whenever this node leads the controllers, until ctx is done. If control is nil, it does not contact the
// source.
func (t *tracker) run(ctx context.Context, m *metadata.Mirror, control *client) {
	for ; ctx.Err() == nil; _ = await.Sleep(ctx, time.Second) {
		leading := t.opts.Leading()
		if t.setLeading(m, leading); leading {
			t.lead(ctx, m, control)
		} else {
			t.schemasMu.Lock()
			t.registry = nil // another node copies the schemas
			t.schemasMu.Unlock()
		}
		// Only a change of the mirror's settings ends the tracking without another node taking over.
		if !leading || ctx.Err() == nil {
			t.schedules.forget()
		}
	}
}

// lead tracks m until ctx is done or this node no longer leads.
func (t *tracker) lead(ctx context.Context, m *metadata.Mirror, control *client) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tasks.Go(func() { t.runSchemas(ctx, m, control) })
	tasks.Go(func() { t.runSchedules(ctx, m, control) })
	tasks.Go(func() {
		for r := (&round{ticks: tickScans{}}); ctx.Err() == nil; {
			next := time.Now().Add(trackInterval)
			t.track(ctx, m, control, r)
			_ = await.Sleep(ctx, max(time.Until(next), minPause))
		}
	})
	// A round can wait long for the source, and must not delay these.
	tasks.Go(func() { await.Every(ctx, trackInterval, func() { t.serveOverdue(ctx, m) }) })
	tasks.Go(func() { await.Every(ctx, minPause, func() { t.serveAbandoned(ctx, m) }) })
	for ; ctx.Err() == nil && t.opts.Leading(); _ = await.Sleep(ctx, time.Second) {
		t.expirePromotion(ctx, m)
	}
}

// track runs one round.
func (t *tracker) track(ctx context.Context, m *metadata.Mirror, control *client, r *round) {
	defer t.storeProgress(ctx, m)
	if control == nil {
		t.update(func(s *trackerStatus) {
			s.Skipped, s.GroupProblems = keepSkipped(t.opts.Controller.Image(), m, s.Skipped, nil), nil
			s.Delays, s.UnreadableGroups = nil, nil
		})
		t.setBlocker(m, "")
		return
	}
	latest := t.read(ctx, m, control, r)
	if r.pending == nil {
		r.pending = latest
	}
	shards := t.advance(ctx, m, control, r)
	if ctx.Err() == nil {
		t.publishFindings(m, r, latest, shards)
	}
}

// advance applies the pending snapshot and completes the promotion, if it can. It returns the partitions' latest state.
func (t *tracker) advance(
	ctx context.Context, m *metadata.Mirror, control *client, r *round,
) map[ids.ShardID]shardStatus {
	// A copy that keeps up reaches the snapshot almost at once.
	for delay := superviseInterval; ctx.Err() == nil; delay *= 2 {
		shards, topics := t.opts.collect(ctx).shards, m.TopicsIn(t.opts.Controller.Image())
		snap := r.pending
		blocker, ready := snap.blocker(m, topics, shards)
		switch {
		case blocker.Text == "":
			r.pending = nil
			if problems := t.apply(ctx, m, snap, ready); len(problems) > 0 {
				t.update(func(s *trackerStatus) { s.Promotion = "some offsets cannot be copied: " + problems[0] })
			} else if m.Cutover.PromoteByMs != 0 {
				var waitingFor string
				if err := t.promote(ctx, m, control, r, snap, shards); err != nil {
					waitingFor = err.Error()
				}
				t.update(func(s *trackerStatus) { s.Promotion = waitingFor })
			}
			return shards
		case blocker.Final:
			r.pending = nil
		}
		if blocker.Final || delay > trackInterval/2 {
			t.setBlocker(m, blocker.Text)
			return shards
		}
		_ = await.Sleep(ctx, delay)
	}
	return nil
}

// publishFindings completes the status of a round. ReadMs changes last, because a dry run waits for that.
func (t *tracker) publishFindings(
	m *metadata.Mirror, r *round, snap *sourceSnapshot, shards map[ids.ShardID]shardStatus,
) {
	topics := m.TopicsIn(t.opts.Controller.Image())
	delays := snap.delays(topics, shards)
	usable := snap.usable(topics)
	risks := slices.Concat(snap.groupRisks(usable), snap.queueRisks(), snap.repeatedJobs(usable))
	t.mu.Lock()
	resumed, since := t.resumed, time.UnixMilli(t.status.SinceMs)
	t.mu.Unlock()
	if resumed {
		risks = append(risks, snap.forgottenGroups(since)...)
	}
	if r.newGroups != "" {
		risks = slices.Insert(risks, 0, note{Text: r.newGroups})
	}
	if len(risks) > maxRisks {
		more := fmt.Sprintf("%d more groups or queues may lack a position", len(risks)-maxRisks)
		risks = append(risks[:maxRisks], note{Text: more})
	}
	omitted := slices.Concat(r.groupSettings.omitted, r.queueSettings.omitted)
	running := slices.DeleteFunc(slices.Sorted(maps.Keys(snap.groups)), func(name string) bool {
		return !snap.groups[name].running()
	})
	t.update(func(s *trackerStatus) {
		s.Delays = firstListed(delays)
		if snap.topics != nil {
			s.ReadMs = snap.read.UnixMilli()
		}
		if snap.problem == "" { // a failover and a removal use what was last known
			s.Risks, s.GroupsOnSource = risks, firstListed(running)
			s.OmittedSettings = omitted[:min(len(omitted), maxRisks)]
		}
		if snap.problem == "" && s.OffsetsProblem != "" {
			// No snapshot has applied to replace these, so report only what the latest reading confirms.
			s.GroupProblems = firstListed(snap.unreadableGroups())
			s.GroupsOnBoth = slices.DeleteFunc(slices.Clone(s.GroupsOnBoth), func(name string) bool {
				return !slices.Contains(running, name)
			})
		}
	})
}

// unreadableGroups describes the groups whose offsets the source has not returned.
func (snap *sourceSnapshot) unreadableGroups() []string {
	problems := snap.unlistedGroups()
	for _, name := range slices.Sorted(maps.Keys(snap.groups)) {
		if err := snap.groups[name].err; err != nil {
			problems = append(problems, explainGroup(name, err))
		}
	}
	return problems
}

// serveOverdue stores the newest offsets of the groups that have waited long for a stopped topic. They start soon
// anyway.
func (t *tracker) serveOverdue(ctx context.Context, m *metadata.Mirror) {
	t.mu.Lock()
	newest := t.newest
	t.mu.Unlock()
	if newest == nil || m.Cutover.Stops == 0 {
		return
	}
	waiting := t.opts.collect(ctx).waiting[m.Name]
	if slices.ContainsFunc(waiting, func(w waitingGroup) bool { return len(w.Overdue) > 0 }) {
		t.admitEarly(ctx, m, newest, waiting)
	}
}

// serveAbandoned ends the waits for stopped topics once the source has not responded for as long as one may last.
func (t *tracker) serveAbandoned(ctx context.Context, m *metadata.Mirror) {
	image := t.opts.Controller.Image()
	t.mu.Lock()
	// Without an error, the source may only be slow, and the next reading may have newer offsets.
	gone := (t.status.Error != "" || m.Paused) && time.Since(t.responded) >= maxStoppedWait
	newest := t.newest
	t.mu.Unlock()
	if !gone || m.Cutover.Stops == 0 || image.MetadataVersion() < metadata.MetadataV4 {
		return
	}
	waiting := t.opts.collect(ctx).waiting[m.Name]
	if newest != nil && len(waiting) > 0 {
		overdue := slices.Clone(waiting)
		for i := range overdue {
			overdue[i].Overdue = slices.Collect(maps.Values(newest.topics))
		}
		t.admitEarly(ctx, m, newest, overdue)
	}
	t.announce(ctx, appliedSnapshot{Abandoned: waiting})
}

func (t *tracker) setBlocker(m *metadata.Mirror, blocker string) {
	if m.Paused && !m.Cutover.FailedOver {
		blocker = "the mirror is paused"
	}
	t.update(func(s *trackerStatus) { s.OffsetsProblem, s.Promotion = blocker, blocker })
}

// read follows the source's topics, and returns a new snapshot.
func (t *tracker) read(ctx context.Context, m *metadata.Mirror, control *client, r *round) *sourceSnapshot {
	limited, cancel := control.clock.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// A promotion must end with the source's latest configs.
	allConfigs := time.Since(r.configsRead) >= configInterval || m.Cutover.PromoteByMs != 0
	snap := t.readPositions(limited, m, control, r)
	d, err := t.followSource(limited, m, control, allConfigs)
	if snap.groups != nil || d != nil {
		t.mu.Lock()
		t.responded = time.Now()
		t.mu.Unlock()
	}
	// The groups were listed between two discoveries. A coordinator that was offline in either may have been missed.
	wasOffline := r.offline
	if d != nil {
		r.offline = d.offline
	}
	snap.classifyMissingGroups(m, cmp.Or(r.offline, wasOffline))
	t.reportUnreadable(ctx, snap)
	if ctx.Err() == nil {
		t.publishDiscovery(m, d, allConfigs, err)
	}
	if err != nil {
		snap.problem = err.Error()
		return snap
	}
	if allConfigs {
		r.configsRead, r.newGroups = time.Now(), checkNewGroups(limited, control, m)
	}
	t.copySettings(limited, m, control, r, snap, d.found, allConfigs)
	snap.postponed = r.checkPostponed(d, time.Now())
	topics := m.TopicsIn(t.opts.Controller.Image())
	t.publishUncopied(d, topics)
	snap.readEnds(limited, control, topics, d.found)
	snap.endsRead = t.opts.Now()
	snap.hidden = r.checkHidden(topics, d.found, time.Now())
	t.scanTicks(limited, control, r, snap, topics, snap.ends)
	t.compareWithNewest(snap)
	t.admitEarly(ctx, m, snap, nil)
	snap.unwatched = t.watchPromoted(limited, control, r, topics, d.found)
	return snap
}

// checkPostponed returns the value of sourceSnapshot.postponed.
func (r *round) checkPostponed(d *discovery, now time.Time) (topics []string) {
	since := map[string]time.Time{}
	for _, name := range slices.Sorted(maps.Keys(d.postponed)) {
		if since[name] = cmp.Or(r.postponed[name], now); now.Sub(since[name]) < maxPostponement {
			topics = append(topics, name)
		}
	}
	r.postponed = since
	return topics
}

// checkHidden returns the value of sourceSnapshot.hidden.
func (r *round) checkHidden(topics []*metadata.Topic, found map[string]bool, now time.Time) (hidden []string) {
	since := map[string]time.Time{}
	for _, t := range topics {
		if name := t.FullName(); t.Copying() && !found[name] {
			if since[name] = cmp.Or(r.hidden[name], now); now.Sub(since[name]) >= maxPostponement {
				hidden = append(hidden, name)
			}
		}
	}
	r.hidden = since
	return hidden
}

// publishUncopied stores which records of the source have no copy, for the checks before a stop.
func (t *tracker) publishUncopied(d *discovery, topics []*metadata.Topic) {
	var deleted []string
	for _, topic := range topics {
		if topic.InMirrorState(metadata.MirrorFailed) && !d.names[topic.FullName()] {
			deleted = append(deleted, topic.FullName())
		}
	}
	t.update(func(s *trackerStatus) {
		s.Deleted = deleted
		s.Uncopied, s.UncopiedCount = firstListed(d.uncopied), len(d.uncopied)
	})
}

// compareWithNewest finds the topics and groups that have changed since the previous snapshot, and replaces that.
func (t *tracker) compareWithNewest(snap *sourceSnapshot) {
	t.mu.Lock()
	defer t.mu.Unlock()
	previous := cmp.Or(t.newest, snap)
	written := map[string]int64{}
	for _, w := range t.status.Written {
		if snap.read.Sub(time.UnixMilli(w.AtMs)) < recentWrite {
			written[w.Topic] = w.AtMs
		}
	}
	for tp := range snap.ends {
		end, ticks := snap.writesEnd(tp)
		if _, scanned := previous.writes[tp]; ticks && !scanned {
			continue // the records before the first scan may be ticks too
		}
		if before, ok := previous.ends[tp]; ok && end > before {
			written[tp.topic] = snap.read.UnixMilli()
		}
	}
	t.status.Written = nil
	for _, name := range slices.Sorted(maps.Keys(written)) {
		t.status.Written = append(t.status.Written, writtenTopic{name, written[name]})
	}
	for name, g := range snap.groups {
		g.remember(previous.groups[name])
		// An older Kafka does not list the states of its groups.
		if before := previous.groups[name]; before != nil && !g.hasState && before.err == nil && g.err == nil {
			g.active = !maps.Equal(before.offsets, g.offsets)
		}
	}
	if snap.groups != nil {
		t.newest = snap
	}
}

// publishDiscovery stores the result of followSource. d may be nil after an error.
func (t *tracker) publishDiscovery(m *metadata.Mirror, d *discovery, allConfigs bool, err error) {
	last, skipped, problem := t.current(), cmp.Or(d, &discovery{}).skipped, ""
	if !allConfigs || err != nil {
		skipped = keepSkipped(t.opts.Controller.Image(), m, last.Skipped, skipped)
	}
	if err != nil {
		problem = err.Error()
	}
	switch {
	case problem == last.Error:
	case err != nil:
		t.logger.Warn("cannot read the source's topics; will retry", zap.Error(err))
	default:
		t.logger.Info("reading the source's topics again")
	}
	t.update(func(s *trackerStatus) { s.Error, s.Skipped = problem, skipped })
}

// keepSkipped adds the earlier entries about existing copies to now. They concern configs, which most rounds omit.
func keepSkipped(
	image *metadata.Image, m *metadata.Mirror, earlier, now []mirrortypes.MirrorSkipped,
) []mirrortypes.MirrorSkipped {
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
	slices.SortStableFunc(now, func(a, b mirrortypes.MirrorSkipped) int { return strings.Compare(a.Topic, b.Topic) })
	return now
}

// followSource creates and updates topics.
func (t *tracker) followSource(
	ctx context.Context, m *metadata.Mirror, control *client, allConfigs bool,
) (*discovery, error) {
	started := t.opts.Now()
	image := t.opts.Controller.Image()
	d, err := discover(ctx, control, image, m, allConfigs)
	if err != nil {
		return nil, err
	}
	outdated := slices.DeleteFunc(slices.Clone(d.topics), (*sourceTopic).isCurrent)
	for topics := range slices.Chunk(outdated, topicsPerRequest) {
		changes := make([]metadata.SourceTopic, len(topics))
		for i, topic := range topics {
			changes[i] = t.changeOf(topic, started)
		}
		results, err := t.propose(ctx, m, changes)
		if err != nil {
			return d, fmt.Errorf("cannot store the source's topics: %w", err)
		}
		for i, topic := range topics {
			if results[i].Err != nil {
				d.postpone(topic, results[i].Err)
			} else if topic.local == nil {
				d.found[topic.name] = true
				t.logger.Info("copying a topic", zap.String("topic", topic.name), zap.Int32("partitions", topic.partitions))
			}
		}
	}
	if err := t.storeReservations(ctx, image.Mirror(m.Name), d); err != nil {
		return d, fmt.Errorf("cannot store the source's topics: %w", err)
	}
	return d, nil
}

// isCurrent reports whether the copy exists, and has the source's partitions and configs.
func (t *sourceTopic) isCurrent() bool {
	if t.local == nil || int(t.partitions) > len(t.local.Partitions) {
		return false
	}
	if t.hasCommits && !t.local.HasCommits && !t.local.Tiered() {
		return false
	}
	mirrored := maps.Clone(t.local.Overrides)
	maps.DeleteFunc(mirrored, func(name, _ string) bool { return !metadata.IsMirroredConfig(name) })
	return len(t.configs) == 0 || maps.Equal(mirrored, t.configs)
}

func (t *tracker) changeOf(topic *sourceTopic, now time.Time) metadata.SourceTopic {
	change := metadata.SourceTopic{Partitions: topic.partitions, Configs: topic.configs, HasCommits: topic.hasCommits}
	if topic.local != nil {
		change.ID = topic.local.ID
		return change
	}
	change.ID, change.SyncedMs = ids.NewTopicID(), now.UnixMilli()
	change.New = &metadata.NewSourceTopic{
		Name: topic.name, SourceID: topic.id, Epoch: topic.epoch, Starts: topic.starts,
		ReplicationFactor: int16(t.opts.DefaultReplicationFactor()), Partitioner: topic.partitioner,
	}
	return change
}

// storeProgress stores how recent each copy is, for the next leaders of its partitions.
func (t *tracker) storeProgress(ctx context.Context, m *metadata.Mirror) {
	topics := m.TopicsIn(t.opts.Controller.Image())
	if len(topics) == 0 {
		return
	}
	shards, status := t.opts.collect(ctx).shards, t.current()
	waited := t.opts.Now().Sub(time.UnixMilli(cmp.Or(status.SnapshotMs, status.SinceMs)))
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
		// A new tracker does not know when the last snapshot applied, so only one that applies ends a stall.
		stalled := waited >= maxStall || topic.Mirror.Stalled && status.SnapshotMs == 0
		if stalled != topic.Mirror.Stalled {
			change.Stalled = &stalled
		}
		firstCopyEnded := change.Copied && !topic.Mirror.Copied
		if topic.Copying() && (outdated || firstCopyEnded || change.Stalled != nil) {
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
	return t.sync(ctx, m, metadata.SyncMirror{Topics: changes})
}

// sync proposes a command for m.
func (t *tracker) sync(ctx context.Context, m *metadata.Mirror, c metadata.SyncMirror) ([]metadata.ItemResult, error) {
	c.Name, c.ClusterID = m.Name, m.ClusterID
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	// The guard applies the limit on the metadata's memory, which a source with very many topics could exceed.
	cmd := metadata.Guarded{Tenant: m.Tenant, Operator: true, Command: c}
	if tenant := t.opts.Controller.Image().Tenant(m.Tenant); tenant != nil {
		cmd.Incarnation = tenant.Incarnation
	}
	res, err := t.opts.Controller.Propose(ctx, cmd)
	return res.Items, cmp.Or(err, res.Err)
}
