package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

const (
	statusTimeout = 2 * time.Second
	// idleTime is how long a partition that has reached the source's end counts as current without another response.
	idleTime = 4 * fetchWait
	// maxWarnings limits the warnings about one mirror in the cluster's status.
	maxWarnings = 3
)

var statusMethod = rpc.NewMethod[rpc.Empty, report]("Mirrors.Status", rpc.Control)

// report is one node's status of all mirrors.
type report struct {
	Shards      []shardStatus
	Discoveries []trackerStatus
	Waiting     []waitingGroup
}

// shardStatus is a leader's view of a mirrored partition.
type shardStatus struct {
	Shard                  ids.ShardID
	Epoch                  ids.LeaderEpoch
	Start, End             ids.Offset // End is the high watermark
	SourceStart, SourceEnd ids.Offset // SourceEnd is NoOffset if the source has not responded yet
	SyncedMs               int64      // see progress
	LagMs                  int64
	Copied                 bool
	Error                  string
	LastStable             ids.Offset
}

// lag returns the number of offsets that remain to be copied, or 0 if that is unknown.
func (s *shardStatus) lag() int64 { return int64(max(s.SourceEnd-max(s.End, s.SourceStart), 0)) }

// status returns the partitions that this node leads.
func (c *copier) status() (list []shardStatus) {
	now := c.opts.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, s := range c.slots {
		if s.dropped {
			continue
		}
		b := s.latest.Bounds()
		st := shardStatus{
			Shard: id, Epoch: b.Epoch, Start: b.Start, End: b.HighWatermark, LastStable: b.LastStable,
			SourceStart: s.sourceStart, SourceEnd: s.sourceEnd, SyncedMs: s.progress.synced.UnixMilli(),
			Copied: s.progress.copied,
		}
		// The stored time can be hours old. It would overstate the lag of a partition that has just changed its leader.
		lag := min(now.Sub(s.progress.synced), now.Sub(s.since))
		if current := s.sourceEnd >= 0 && st.lag() == 0 && lag < idleTime; !current {
			st.LagMs = max(lag.Milliseconds(), 0)
		}
		if s.err != nil && s.backoff > minBackoff { // one error is normal after a change of leader
			st.Error = s.err.Error()
		}
		if since := s.awaitsSpaceSince; !since.IsZero() && now.Sub(since) > maxSpaceWait {
			st.Error = s.spaceProblem
		}
		list = append(list, st)
	}
	return list
}

func (s *Service) runningMirrors() map[string]*running {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.mirrors)
}

func (s *Service) serveStatus(context.Context, ids.NodeID, rpc.Empty) (r report, _ error) {
	for _, m := range s.runningMirrors() {
		if m.copier != nil {
			r.Shards = append(r.Shards, m.copier.status()...)
		}
		if status, leading := m.tracker.report(); leading {
			r.Discoveries = append(r.Discoveries, status)
		}
	}
	r.Waiting = s.opts.Gate.waiting(0)
	return r, nil
}

// clusterStatus holds the reports of all nodes that responded.
type clusterStatus struct {
	shards   map[ids.ShardID]shardStatus
	trackers map[string]trackerStatus
	waiting  map[string][]waitingGroup // by mirror
}

// collect asks the live brokers and the controllers' leader.
func (o *Options) collect(ctx context.Context) clusterStatus {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	all := clusterStatus{map[ids.ShardID]shardStatus{}, map[string]trackerStatus{}, map[string][]waitingGroup{}}
	for r := range statusMethod.Broadcast(ctx, o.RPC, o.Nodes(), rpc.Empty{}) {
		for _, s := range r.Value.Shards {
			if s.Epoch >= all.shards[s.Shard].Epoch { // a deposed leader may report the shard too
				all.shards[s.Shard] = s
			}
		}
		for _, t := range r.Value.Discoveries {
			all.trackers[t.Mirror] = t
		}
		for _, w := range r.Value.Waiting {
			all.waiting[w.Mirror] = append(all.waiting[w.Mirror], w)
		}
	}
	return all
}

// Describe returns the settings and the state of mirrors in image. It waits at most two seconds for other nodes.
func (s *Service) Describe(
	ctx context.Context, image *metadata.Image, mirrors ...*metadata.Mirror,
) []mirrortypes.Mirror {
	list := []mirrortypes.Mirror{}
	if len(mirrors) == 0 {
		return list
	}
	status := s.opts.collect(ctx)
	for _, m := range mirrors {
		tracked := status.trackers[m.Name]
		out := mirrortypes.Mirror{
			Name: m.Name, TenantID: m.Tenant, ClusterID: m.ClusterID, Paused: m.Paused,
			Addresses: m.Source.Addrs, TLS: m.Source.TLS, ClientCertificate: m.Source.Certificate != "",
			Mechanism: m.Source.Mechanism, User: m.Source.User, TokenURL: m.Source.TokenURL, Scope: m.Source.Scope,
			Tiered: m.Tiered, LocalRetentionBytes: m.LocalBytes(),
			Include: m.Topics, Exclude: m.ExcludeTopics, BytesPerSecond: m.BytesPerSecond,
			Topics: []mirrortypes.MirroredTopic{}, Error: tracked.Error, Skipped: tracked.Skipped,
			IncludeGroups: m.Groups, ExcludeGroups: m.ExcludeGroups, FailedOver: m.Cutover.FailedOver,
			Offsets: describeOffsets(&tracked, status.waiting[m.Name], s.opts.Now()),
		}
		if m.Cutover.PromoteByMs != 0 {
			out.Promotion = &mirrortypes.MirrorPromotion{
				DeadlineMillis: m.Cutover.PromoteByMs, WaitingFor: cmp.Or(tracked.Promotion, "reading the source"),
			}
		}
		if m.Registry.URL != "" || m.Cutover.Importing {
			out.Schemas = &mirrortypes.MirrorSchemas{
				URL: m.Registry.URL, User: m.Registry.User, Importing: m.Cutover.Importing,
				Versions: tracked.Schemas, Error: tracked.SchemasProblem, Conflicts: tracked.SchemaConflicts,
				Progress: tracked.SchemasProgress, Warning: tracked.SchemasUnlisted,
			}
		}
		for _, t := range m.TopicsIn(image) {
			topic := describeTopic(m, t, status.shards)
			if slices.Contains(tracked.WrittenLater, topic.Topic) {
				topic.Error = "it was written on the source after the promotion, and those records are not here"
			}
			topic.Error = cmp.Or(topic.Error, tracked.scheduleProblem(m, t))
			out.Topics = append(out.Topics, topic)
		}
		list = append(list, out)
	}
	return list
}

func describeOffsets(tracked *trackerStatus, waiting []waitingGroup, now time.Time) mirrortypes.MirrorOffsets {
	out := mirrortypes.MirrorOffsets{
		Groups: tracked.Groups, Local: tracked.LocalGroups, OnBoth: tracked.GroupsOnBoth,
		DelayedBy: tracked.OffsetsProblem, OnSource: tracked.GroupsOnSource,
		Errors: slices.Concat(tracked.GroupProblems, tracked.UnreadableGroups),
	}
	slices.Sort(out.Errors)
	out.Errors = slices.Compact(out.Errors)
	if tracked.SnapshotMs != 0 {
		out.AgeMillis = new(max(now.UnixMilli()-tracked.SnapshotMs, 0))
	}
	for _, w := range waiting {
		out.Waiting = append(out.Waiting, w.Group)
	}
	slices.Sort(out.Waiting)
	out.Waiting = slices.Compact(out.Waiting)
	return out
}

// stateOf returns the name of a topic's state.
func stateOf(m *metadata.Mirror, t *metadata.Topic) string {
	switch {
	case t.Mirror.State == metadata.MirrorFailed:
		return mirrortypes.MirrorFailed
	case t.Mirror.State == metadata.MirrorPromoting:
		return mirrortypes.MirrorPromoting
	case t.Mirror.State == metadata.MirrorStopping:
		return mirrortypes.MirrorStopping
	case t.Mirror.State == metadata.MirrorStopped:
		return mirrortypes.MirrorStopped
	case m.Paused:
		return mirrortypes.MirrorPaused
	}
	return mirrortypes.Mirroring
}

func describeTopic(
	m *metadata.Mirror, t *metadata.Topic, shards map[ids.ShardID]shardStatus,
) mirrortypes.MirroredTopic {
	if t.InMirrorState(metadata.MirrorStopping, metadata.MirrorStopped) {
		return describeStop(m, t)
	}
	out := mirrortypes.MirroredTopic{Topic: t.FullName(), State: stateOf(m, t), Error: t.Mirror.Failure}
	var lag, total int64
	known, copied := true, true
	for i, stored := range t.Mirror.Shards {
		p := mirrortypes.MirroredPartition{Partition: i, MissedOffsets: stored.Missed}
		s, reported := shards[t.Shard(int32(i))]
		if reported {
			p.End, p.LagMillis, p.Error = new(int64(s.End)), s.LagMs, s.Error
		} else {
			p.Error = "its leader here is not serving it yet"
		}
		if reported && s.SourceEnd >= 0 {
			p.SourceEnd = new(int64(s.SourceEnd))
			lag, total = lag+s.lag(), total+int64(s.SourceEnd-s.SourceStart)
		}
		known, copied = known && p.SourceEnd != nil, copied && s.Copied
		if p.Error != "" && t.Copying() && !m.Paused {
			out.Error = cmp.Or(out.Error, fmt.Sprintf("partition %d: %s", i, p.Error))
		}
		out.LagMillis, out.MissedOffsets = max(out.LagMillis, p.LagMillis), out.MissedOffsets+p.MissedOffsets
		out.Partitions = append(out.Partitions, p)
	}
	if known {
		out.LagRecords = &lag
	}
	if !t.Mirror.Copied && !copied {
		out.FirstCopyPercent = new(0)
		if known && total > 0 {
			*out.FirstCopyPercent = min(int(100*float64(total-lag)/float64(total)), 99)
		}
	}
	return out
}

func describeStop(m *metadata.Mirror, t *metadata.Topic) mirrortypes.MirroredTopic {
	out := mirrortypes.MirroredTopic{Topic: t.FullName(), State: stateOf(m, t), FailedOver: t.Mirror.FailedOver}
	for i, s := range t.Mirror.Shards {
		p := mirrortypes.MirroredPartition{Partition: i, MissedOffsets: s.Missed}
		if s.Stopped {
			p.Stop = new(int64(s.Stop))
		} else {
			out.Error = cmp.Or(out.Error, fmt.Sprintf("partition %d has yet to commit its records", i))
		}
		for _, a := range s.Aborted {
			p.Aborted = append(p.Aborted, mirrortypes.AbortedTransaction{
				ProducerID: a.ProducerID, FirstOffset: int64(a.First),
			})
		}
		out.MissedOffsets, out.Partitions = out.MissedOffsets+s.Missed, append(out.Partitions, p)
	}
	return out
}

// Warnings describes what keeps mirrors from copying, as far as this node is responsible for it.
func (s *Service) Warnings() (warnings []string) {
	image, mirrors := s.opts.Controller.Image(), s.runningMirrors()
	for m := range image.Mirrors() {
		r := mirrors[m.Name]
		if r == nil {
			continue
		}
		problems := r.problems(image, m)
		if waiting := s.stalledGroups(m); len(waiting) > 0 {
			problems = slices.Insert(problems, 0,
				fmt.Sprintf("group %.200q cannot start until its offsets are copied", waiting[0]))
		}
		for _, problem := range problems[:min(len(problems), maxWarnings)] {
			warnings = append(warnings, fmt.Sprintf("mirror %s: %s; see felixctl mirror describe %[1]s", m.Name, problem))
		}
	}
	return warnings
}

// stalledGroups returns the groups that have waited on this node for longer than a snapshot should take.
func (s *Service) stalledGroups(m *metadata.Mirror) (names []string) {
	for _, w := range s.opts.Gate.waiting(3 * trackInterval) {
		if w.Mirror == m.Name {
			names = append(names, w.Group)
		}
	}
	slices.Sort(names)
	return names
}

func (r *running) problems(image *metadata.Image, m *metadata.Mirror) (problems []string) {
	if status, leading := r.tracker.report(); leading {
		for _, topic := range status.WrittenLater {
			problems = append(problems, "topic "+topic+" was written on the source after its promotion")
		}
		if status.Error != "" {
			problems = append(problems, status.Error)
		}
		if len(status.UnreadableGroups) > 0 {
			problems = append(problems, "the source withholds the offsets of the waiting "+status.UnreadableGroups[0])
		}
		if len(status.Delays) > 0 && status.Delays[0].Final && status.Error == "" {
			// The topic may have failed or stopped since the source was read. It then delays nothing.
			ended := func(t *metadata.Topic) bool { return t.FullName() == status.Delays[0].Topic && !t.Copying() }
			if !slices.ContainsFunc(m.TopicsIn(image), ended) {
				problem := status.Delays[0].Text
				if status.OffsetsProblem != "" {
					problem = "no offsets are copied, because " + problem
				}
				problems = append(problems, problem)
			}
		}
		if status.SchemasProblem != "" {
			problems = append(problems, "the schemas cannot be copied")
		}
		if n := len(status.SchemaConflicts); n > 0 {
			problems = append(problems, fmt.Sprintf("schema subjects that cannot be copied: %d", n))
		}
		if len(status.GroupProblems) > 0 {
			problems = append(problems, "the offsets of some groups cannot be copied")
		}
		if len(status.GroupsOnBoth) > 0 {
			problems = append(problems, fmt.Sprintf("group %.200q has members on both clusters", status.GroupsOnBoth[0]))
		}
		if len(status.Uncopied) > 0 && !m.Cutover.FailedOver {
			problems = append(problems, "topic "+status.Uncopied[0].Topic+" is not being copied")
		}
		for _, t := range m.TopicsIn(image) {
			if t.Mirror.State == metadata.MirrorFailed && t.Mirror.SourceDeleted {
				problems = append(problems, "topic "+t.FullName()+" was deleted on the source")
			} else if t.Mirror.State == metadata.MirrorFailed {
				problems = append(problems, "topic "+t.FullName()+" has failed")
			} else if status.scheduleProblem(m, t) != "" {
				problems = append(problems, "the schedules of topic "+t.FullName()+" are not up to date")
			}
		}
	}
	if r.copier == nil {
		return problems
	}
	delayed := slices.DeleteFunc(r.copier.status(), func(s shardStatus) bool {
		t := image.TopicByID(s.Shard.Topic)
		return s.Error == "" || t == nil || !t.Copying()
	})
	if len(delayed) > 0 {
		first := slices.MinFunc(delayed, func(a, b shardStatus) int { return a.Shard.Topic.Compare(b.Shard.Topic) })
		problems = append(problems, fmt.Sprintf("partitions that are not being copied: %d, for example in topic %s",
			len(delayed), image.TopicByID(first.Shard.Topic).FullName()))
	}
	return problems
}
