package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

const (
	// recentWrite is how long after its last write on the source a topic counts as still being written.
	recentWrite = 3 * trackInterval
	// maxFindingsOfKind limits the findings of one kind that do not block. Further ones are counted.
	maxFindingsOfKind = 20
)

// CheckStop lists what a promotion or a failover of m would leave behind. It uses the last reading of the source, and
// never contacts that. It waits at most two seconds for other nodes.
func (s *Service) CheckStop(
	ctx context.Context, image *metadata.Image, m *metadata.Mirror, stop mirrortypes.Stop,
) mirrortypes.MirrorCheck {
	status := s.opts.collect(ctx)
	return checkStop(m, m.TopicsIn(image), status.trackers[m.Name], status.shards, stop, s.opts.Now())
}

// stopCheck collects the findings of one check.
type stopCheck struct {
	mirrortypes.Stop
	mirrortypes.MirrorCheck
	m       *metadata.Mirror
	tracked trackerStatus
	now     time.Time
	omitted map[string]int // findings by kind
}

func checkStop(
	m *metadata.Mirror, topics []*metadata.Topic, tracked trackerStatus, shards map[ids.ShardID]shardStatus,
	stop mirrortypes.Stop, now time.Time,
) mirrortypes.MirrorCheck {
	c := stopCheck{Stop: stop, m: m, tracked: tracked, now: now, omitted: map[string]int{}}
	c.MirrorCheck = mirrortypes.MirrorCheck{Topics: []string{}, Findings: []mirrortypes.MirrorFinding{}}
	if tracked.ReadMs != 0 {
		c.ReadAgeMillis = new(max(now.UnixMilli()-tracked.ReadMs, 0))
	}
	readOnly := slices.DeleteFunc(slices.Clone(topics), func(t *metadata.Topic) bool {
		return t.InMirrorState(metadata.MirrorStopping, metadata.MirrorStopped)
	})
	for _, t := range readOnly {
		if c.selects(t.FullName()) {
			c.MirrorCheck.Topics = append(c.MirrorCheck.Topics, t.FullName())
		}
	}
	c.checkStoppedSchedules(topics)
	repeated := len(c.MirrorCheck.Topics) == 0 && len(topics) > 0 && len(c.unknownNames(topics)) == 0
	if repeated && (c.Failover || m.Cutover.Closed || len(c.Stop.Topics) > 0) {
		return c.MirrorCheck // nothing will change
	}
	c.checkSource(topics)
	c.checkUncopied(topics)
	for _, t := range readOnly {
		c.checkTopic(t, shards)
	}
	c.checkDelays()
	c.checkGroups()
	c.checkSchemas()
	c.checkSchedules()
	c.checkSettings()
	for _, kind := range mirrortypes.FindingKinds() {
		if n := c.omitted[kind] - maxFindingsOfKind; n > 0 {
			c.Findings = append(c.Findings, mirrortypes.MirrorFinding{
				Kind: kind, Text: fmt.Sprintf("and %d more of the kind %s", n, kind),
			})
		}
	}
	return c.MirrorCheck
}

func (c *stopCheck) selects(topic string) bool {
	if len(c.Stop.Topics) > 0 {
		return slices.Contains(c.Stop.Topics, topic)
	}
	return !slices.Contains(c.LeftOut, topic)
}

// add records a finding. A failover never blocks, because its source may be gone.
func (c *stopCheck) add(kind, topic string, blocks bool, format string, args ...any) {
	if blocks = blocks && !c.Failover; !blocks {
		if c.omitted[kind]++; c.omitted[kind] > maxFindingsOfKind {
			return
		}
	}
	c.Findings = append(c.Findings,
		mirrortypes.MirrorFinding{Kind: kind, Topic: topic, Blocks: blocks, Text: fmt.Sprintf(format, args...)})
}

// unknownNames returns the named topics that are not copies.
func (c *stopCheck) unknownNames(topics []*metadata.Topic) []string {
	return slices.DeleteFunc(slices.Clone(c.Stop.Topics), func(name string) bool {
		return slices.ContainsFunc(topics, func(t *metadata.Topic) bool { return t.FullName() == name })
	})
}

func (c *stopCheck) checkSource(topics []*metadata.Topic) {
	switch {
	case c.Failover:
	case c.m.Paused:
		c.add(mirrortypes.FindingSource, "", true, "the mirror is paused: run felixctl mirror resume %s", c.m.Name)
	case c.tracked.Error != "":
		c.add(mirrortypes.FindingSource, "", true, "the source cannot be read: %s", c.tracked.Error)
	case c.tracked.ReadMs == 0:
		c.add(mirrortypes.FindingSource, "", true, "the source has not been read yet")
	case len(topics)+len(c.tracked.Uncopied) == 0:
		c.add(mirrortypes.FindingSource, "", true, "the mirror selects no topic that the source has")
	}
}

func (c *stopCheck) checkUncopied(topics []*metadata.Topic) {
	unknown := c.unknownNames(topics)
	for _, u := range c.tracked.Uncopied {
		unknown = slices.DeleteFunc(unknown, func(name string) bool { return name == u.Topic })
		c.addLeftBehind(mirrortypes.FindingNotCopied, u.Topic, "is not being copied: "+u.Reason)
	}
	// The deletion of a copy reserves its name at once, whereas the status shows it only after the next reading.
	for _, name := range firstListed(c.m.Reserved) {
		reported := slices.ContainsFunc(c.tracked.Uncopied, func(u mirrortypes.MirrorSkipped) bool { return u.Topic == name })
		if !reported && !c.m.Cutover.Closed && c.tracked.ReadMs != 0 {
			unknown = slices.DeleteFunc(unknown, func(other string) bool { return other == name })
			c.addLeftBehind(mirrortypes.FindingNotCopied, name, "has no copy yet: wait a few seconds")
		}
	}
	if more := c.tracked.UncopiedCount - len(c.tracked.Uncopied); more > 0 {
		c.add(mirrortypes.FindingNotCopied, "", len(c.Stop.Topics) == 0,
			"%d more topics are not being copied: see felixctl mirror describe %s", more, c.m.Name)
	}
	for _, name := range unknown {
		c.add(mirrortypes.FindingNotCopied, name, true, "the mirror has no topic %.300s", name)
	}
}

// addLeftBehind records a topic whose records on the source will not be here.
func (c *stopCheck) addLeftBehind(kind, topic, problem string) {
	switch {
	case c.Failover || !c.selects(topic):
		c.add(kind, topic, false, "topic %s %s; groups may have passed input whose output it lacks", topic, problem)
	case len(c.Stop.Topics) > 0:
		c.add(kind, topic, true, "topic %s %s", topic, problem)
	default:
		c.add(kind, topic, true, "topic %[1]s %[2]s; or promote the others with --skip-topics %[1]s", topic, problem)
	}
}

func (c *stopCheck) checkTopic(t *metadata.Topic, shards map[ids.ShardID]shardStatus) {
	name, state := t.FullName(), describeTopic(c.m, t, shards)
	switch failed := t.InMirrorState(metadata.MirrorFailed); {
	case failed && slices.Contains(c.tracked.Deleted, name):
		if c.selects(name) {
			c.add(mirrortypes.FindingDeleted, name, false, "topic %s no longer exists on the source, and keeps its records",
				name)
		}
		return
	case failed:
		c.addLeftBehind(mirrortypes.FindingFailed, name,
			"has failed ("+t.Mirror.Failure+"): a failover keeps its records; if the source still has them all, you "+
				"can instead delete the topic to have it copied again")
		return
	case !c.selects(name):
		return
	}
	if state.MissedOffsets > 0 {
		c.add(mirrortypes.FindingLag, name, false, "the source deleted %d offsets of %s before they were copied",
			state.MissedOffsets, name)
	}
	behind := time.Duration(state.LagMillis) * time.Millisecond
	switch lag := state.LagRecords; {
	case lag == nil && c.Failover:
		c.add(mirrortypes.FindingLag, name, false, "the lag of %s is unknown", name)
	case lag != nil && (*lag > 0 || c.Failover && behind > 0):
		c.add(mirrortypes.FindingLag, name, false, "the last known lag of %s is %d offsets and %v", name, *lag,
			behind.Round(time.Second))
	}
	if i := slices.IndexFunc(c.tracked.Written, func(w writtenTopic) bool { return w.Topic == name }); i >= 0 {
		ago := c.now.Sub(time.UnixMilli(c.tracked.Written[i].AtMs)).Round(time.Second)
		c.add(mirrortypes.FindingWritten, name, false, "topic %s was still being written on the source %v ago",
			name, max(ago, 0))
	}
	for p := range int32(len(t.Partitions)) {
		if s := shards[t.Shard(p)]; s.LastStable < s.End {
			c.add(mirrortypes.FindingTransaction, name, false, "%v has an open transaction at offset %d",
				topicPartition{name, p}, s.LastStable)
		}
	}
}

// checkDelays adds a finding for each reason that the groups' offsets cannot be copied yet. A promotion waits for
// these in every topic that is not left out, because a group could otherwise skip input whose output is missing.
func (c *stopCheck) checkDelays() {
	// A failover does not wait, and an unreadable source has its own finding.
	if c.Failover || c.tracked.Error != "" {
		return
	}
	for _, d := range c.tracked.Delays {
		alreadyReported := slices.ContainsFunc(c.Findings, func(f mirrortypes.MirrorFinding) bool {
			topicNotCopied := f.Topic == d.Topic && f.Kind == mirrortypes.FindingNotCopied
			return f.Text == d.Text || topicNotCopied
		})
		if alreadyReported {
			continue
		}
		format := "the promotion waits, because %s"
		switch {
		case d.Topic == "":
			// The whole mirror is delayed, so leaving out a topic would not help.
		case slices.Contains(c.LeftOut, d.Topic):
			// The promotion does not wait for a topic that is left out, so state the risk instead.
			format = "%s; groups may have passed input whose output it lacks"
		case d.Final || !c.selects(d.Topic):
			// More copying will not end this delay, or the topic is not being promoted. Name the way around it.
			format += "; a promotion of all topics can leave that one out with --skip-topics"
		}
		c.add(mirrortypes.FindingOffsets, d.Topic, false, format, d.Text)
	}
}

func (c *stopCheck) checkGroups() {
	for _, risk := range c.tracked.Risks {
		applies := c.selects(risk.Topic)
		if risk.Topic == "" {
			applies = !c.Failover // no group waits after a failover
		}
		if applies {
			c.add(mirrortypes.FindingGroup, risk.Topic, false, "%s", risk.Text)
		}
	}
	effect := ", so a promotion of their topics may not complete"
	if c.Failover {
		effect = ""
	}
	for _, problem := range c.tracked.GroupProblems {
		c.add(mirrortypes.FindingOffsets, "", false, "offsets are not being copied%s: %s", effect, problem)
	}
	for _, group := range c.tracked.GroupsOnBoth {
		c.add(mirrortypes.FindingGroup, "", false, "group %.200q has members on both clusters", group)
	}
	for _, group := range c.tracked.LocalGroups {
		c.add(mirrortypes.FindingGroup, "", false, "group %.200q keeps the offsets that it has committed here", group)
	}
	switch {
	case c.Failover && c.tracked.SnapshotMs == 0:
		c.add(mirrortypes.FindingOffsets, "", false,
			"the offsets of groups have an unknown age, and may never have been copied")
	case c.Failover:
		c.add(mirrortypes.FindingOffsets, "", false,
			"the offsets of groups are %v old, so consumers repeat what they have read since",
			max(c.now.Sub(time.UnixMilli(c.tracked.SnapshotMs)), 0).Round(time.Second))
	case c.tracked.SnapshotMs != 0 && c.tracked.Groups+len(c.tracked.LocalGroups)+len(c.tracked.GroupProblems) == 0:
		c.add(mirrortypes.FindingOffsets, "", false,
			"no group's offsets are copied: if the source has groups, its user needs the permission Describe on them")
	}
}

// neverCopied lists what no mirror copies. Together with the findings, it covers all state of a topic, a group, a queue
// and a schedule; see docs/reference/mirrors.md.
var neverCopied = []string{
	"users, ACLs, API tokens and quotas",
	"the defaults of the source's nodes, such as those for queues",
	"the number of replicas, and transactional IDs",
	"the claims, attempts and errors of jobs",
	"the authors of schedules and of dead-letter settings",
	"caches, locks, in-memory topics, and streams without a Kafka name",
}

func (c *stopCheck) checkSettings() {
	for _, omitted := range c.tracked.OmittedSettings {
		if omitted.Topic == "" || c.selects(omitted.Topic) {
			c.add(mirrortypes.FindingSettings, omitted.Topic, false, "%s", omitted.Text)
		}
	}
	c.NotCopied = slices.Clone(neverCopied)
	if c.m.Registry.URL == "" {
		c.NotCopied = append(c.NotCopied, "schemas, because the mirror has no --source-registry")
	}
	if len(c.m.Groups)+len(c.m.ExcludeGroups) > 0 {
		c.NotCopied = append(c.NotCopied, "the groups and queues that --groups and --exclude-groups leave out")
	}
	topics := map[mirrortypes.MirrorSkipped][]string{} // by config and reason
	for _, s := range c.tracked.Skipped {
		if s.Config != "" && c.selects(s.Topic) {
			key := mirrortypes.MirrorSkipped{Config: s.Config, Reason: s.Reason}
			topics[key] = append(topics[key], s.Topic)
		}
	}
	var configs []string
	for s, names := range topics {
		configs = append(configs, fmt.Sprintf("%s of %s: %s", s.Config, listTopics(names), s.Reason))
	}
	slices.Sort(configs)
	c.NotCopied = append(c.NotCopied, firstListed(configs)...)
}

func (c *stopCheck) checkSchemas() {
	if c.m.Registry.URL == "" {
		return
	}
	if missing := c.tracked.SchemasMissing; len(missing) > 0 && !c.Failover { // a failover lists the conflicts
		c.add(mirrortypes.FindingSchemas, "", true, "%s", explainMissingSchemas(c.m, missing))
	}
	if text := c.tracked.SchemasUnlisted; text != "" {
		c.add(mirrortypes.FindingSchemas, "", false, "%s", text)
	}
	if text := c.tracked.SchemasProgress; text != "" && c.tracked.Schemas == 0 {
		c.add(mirrortypes.FindingSchemas, "", false, "schemas may be missing, because their copy is running: %s", text)
	}
	for _, conflict := range c.tracked.SchemaConflicts {
		c.add(mirrortypes.FindingSchemas, "", false, "a schema subject differs from the source's: %s", conflict)
	}
	var remedy string
	if c.Failover {
		remedy = "; after the failover, run felixctl schema import once the source's registry is reachable"
	}
	if problem := c.tracked.SchemasProblem; problem != "" {
		c.add(mirrortypes.FindingSchemas, "", false, "schemas may be missing, because they cannot be copied: %s%s",
			problem, remedy)
	} else if c.Failover {
		c.add(mirrortypes.FindingSchemas, "", false, "schemas that were registered in the last %v may be missing%s",
			schemaInterval, remedy)
	}
}
