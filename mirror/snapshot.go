package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// sourceSnapshot is a reading of the source, in the order of its fields. Whatever a group had written before it
// committed an offset is therefore below the ends, and no group is behind a start unless it was so on the source.
type sourceSnapshot struct {
	waiting []waitingGroup
	copied  copiedGroups
	// localEnds holds the ends of the copies. The source cannot have less than these unless it has lost records.
	localEnds map[ids.ShardID]shardStatus
	read      time.Time
	starts    map[topicPartition]ids.Offset
	groups    map[string]*sourceGroup
	queues    map[string]topicQueues // by topic
	// topics holds the copies by name. A copy that is deleted and created again has another ID.
	topics map[string]ids.TopicID
	// found holds the copies whose topic the source still has. Offsets for any other name belong to other records.
	found  map[string]bool
	stable map[topicPartition]ids.Offset // only during a promotion
	ends   map[topicPartition]ids.Offset // high watermarks
	// writes holds the result of tickScans.advance for the topics that have schedules.
	writes map[topicPartition]ids.Offset
	// endsRead is when the ends had arrived. It is long after read if the source was slow to respond.
	endsRead time.Time
	// unknown holds the reason for each topic of which an end or the queues are missing.
	unknown map[string]string
	// postponed lists the topics that are probably about to be copied. A group's output may be in them.
	postponed []string
	// hidden lists the copies that the source has not listed for maxPostponement. It has deleted them together with their
	// ACLs, or has revoked the permission, which looks the same. They do not fail, because the permission may return.
	hidden []string

	noneListed bool     // the source's list of groups was empty
	unlisted   error    // why that list may be incomplete
	unwatched  []string // the result of watchPromoted

	problem string // why it can never apply
}

// partitionsOf returns the source's partitions of the topics that match.
func partitionsOf(topics []*metadata.Topic, match func(*metadata.Topic) bool) (list []topicPartition) {
	for _, t := range topics {
		if match(t) {
			for p := range int32(len(t.Mirror.Shards)) {
				list = append(list, topicPartition{t.FullName(), p})
			}
		}
	}
	return list
}

func isPromoting(t *metadata.Topic) bool { return t.InMirrorState(metadata.MirrorPromoting) }

func wasPromoted(t *metadata.Topic) bool {
	return t.InMirrorState(metadata.MirrorStopped) && !t.Mirror.FailedOver
}

// readPositions reads the first half of a snapshot. The topics must be discovered next, because the groups may have
// written to new ones.
func (t *tracker) readPositions(ctx context.Context, m *metadata.Mirror, control *client, r *round) *sourceSnapshot {
	status := t.opts.collect(ctx)
	snap := &sourceSnapshot{
		waiting: status.waiting[m.Name], copied: t.opts.collectCopied(ctx, m), localEnds: status.shards, read: t.opts.Now(),
	}
	image := t.opts.Controller.Image()
	topics := m.TopicsIn(image)
	// A partition without a start keeps its records until the next snapshot.
	snap.starts, _ = listOffsets(ctx, control, earliestOffset, partitionsOf(topics, followsOffsets))
	if err := snap.readGroups(ctx, control, m); err != nil {
		snap.problem = err.Error()
		return snap
	}
	followed := slices.DeleteFunc(topics, func(t *metadata.Topic) bool { return !followsOffsets(t) })
	if !r.foreignSource {
		snap.queues, r.foreignSource = readQueues(ctx, control, followed)
	}
	if err := snap.addQueues(ctx, m); err != nil {
		snap.problem = err.Error()
		return snap
	}
	t.addQueueStates(snap, followed)
	// An older snapshot that still waits takes the place of this one, except for the topics that have stopped.
	if r.pending != nil {
		followed = slices.DeleteFunc(followed, (*metadata.Topic).Copying)
	}
	t.readQueueStates(ctx, control, snap, followed)
	return snap
}

// readEnds completes snap with the ends of the mirror's topics. found is the field of that name.
func (snap *sourceSnapshot) readEnds(
	ctx context.Context, control *client, topics []*metadata.Topic, found map[string]bool,
) {
	copying := func(t *metadata.Topic) bool { return t.Copying() && found[t.FullName()] }
	// A partition without a result counts as having an open transaction.
	stable, _ := listOffsets(ctx, control, stableOffset, partitionsOf(topics, isPromoting))
	ends, err := listOffsets(ctx, control, latestOffset, partitionsOf(topics, copying))
	snap.stable = stable
	snap.setEnds(topics, found, ends, err)
}

// setEnds stores the result of readEnds. err explains any missing end.
func (snap *sourceSnapshot) setEnds(
	topics []*metadata.Topic, found map[string]bool, ends map[topicPartition]ids.Offset, err error,
) {
	snap.topics, snap.found, snap.ends, snap.unknown = map[string]ids.TopicID{}, found, ends, map[string]string{}
	for _, t := range topics {
		name := t.FullName()
		snap.topics[name] = t.ID
		if err := snap.queues[name].err; err != nil && t.Copying() {
			snap.unknown[name] = fmt.Sprintf("the queues of %s cannot be read: %v", name, err)
		}
		for p := int32(0); t.Copying() && int(p) < len(t.Mirror.Shards); p++ {
			tp := topicPartition{name, p}
			switch end, read := ends[tp]; {
			case !found[name]:
				snap.unknown[name] = fmt.Sprintf("the source no longer lists topic %[1]s: let its user read the topic "+
					"again, or stop copying it with felixctl mirror failover %[2]s --topics %[1]s", name, t.Mirror.Name)
			case !read:
				snap.unknown[name] = fmt.Sprintf("the end of %v is unknown: %v", tp,
					explain("the source", cmp.Or(err, errNoResult)))
			case end < snap.localEnds[t.Shard(p)].End:
				// Without topic IDs, this is how a topic looks that was created again.
				snap.unknown[name] = fmt.Sprintf("%v is shorter on the source than here", tp)
			}
		}
	}
}

// note describes a condition of one topic, or of the whole mirror if Topic is empty.
type note struct {
	Topic, Text string
	Final       bool // for a delay: only a newer snapshot can help
}

// delays lists what keeps snap from applying, at most once for each topic. A promotion waits for these conditions, and
// its dry run reports them.
//
// Limiting each offset to its own partition would not be enough: a group would skip input whose output has not been
// copied. Only the topics that are being copied count, because no further record arrives in the others.
func (snap *sourceSnapshot) delays(topics []*metadata.Topic, shards map[ids.ShardID]shardStatus) []note {
	if snap.problem != "" {
		return []note{{Text: snap.problem, Final: true}}
	}
	var final, others []note
	for _, name := range snap.postponed {
		final = append(final, note{name, fmt.Sprintf("topic %.300s is not being copied yet", name), true})
	}
	for _, t := range topics {
		name := t.FullName()
		if !t.Copying() || snap.topics[name] != t.ID {
			continue
		}
		if reason := snap.unknown[name]; reason != "" {
			final = append(final, note{name, reason, true})
		} else if reason := snap.shortfall(t, shards); reason != "" {
			others = append(others, note{Topic: name, Text: reason})
		}
	}
	return append(final, others...)
}

// shortfall describes the first partition of t that is not stable up to the end in snap, or returns "".
func (snap *sourceSnapshot) shortfall(t *metadata.Topic, shards map[ids.ShardID]shardStatus) string {
	for p := range int32(len(t.Partitions)) {
		tp := topicPartition{t.FullName(), p}
		switch s, reported := shards[t.Shard(p)]; {
		case !reported:
			return fmt.Sprintf("%v has no leader here", tp)
		case s.LastStable >= snap.ends[tp]:
		case s.End >= snap.ends[tp]:
			return fmt.Sprintf("%v has an open transaction at offset %d", tp, s.LastStable)
		case !t.Mirror.Copied:
			return "topic " + t.FullName() + " is in its first copy"
		default:
			return fmt.Sprintf("%v is %d offsets behind", tp, snap.ends[tp]-s.End)
		}
	}
	return ""
}

// blocker returns the first delay that counts. If there is none, it returns the topics to which snap can apply. A topic
// that the running promotion leaves out delays only itself, and so does a hidden one while no promotion runs.
func (snap *sourceSnapshot) blocker(
	m *metadata.Mirror, topics []*metadata.Topic, shards map[ids.ShardID]shardStatus,
) (_ note, ready []*metadata.Topic) {
	ready = slices.Clone(topics)
	for _, d := range snap.delays(topics, shards) {
		ignored := m.Cutover.PromoteByMs == 0 && slices.Contains(snap.hidden, d.Topic)
		if d.Topic == "" || !ignored && !slices.Contains(m.LeftOut, d.Topic) {
			return d, nil
		}
		ready = slices.DeleteFunc(ready, func(t *metadata.Topic) bool { return t.FullName() == d.Topic })
	}
	return note{}, ready
}

// request returns what a group's coordinator must store for the given usable topics.
func (snap *sourceSnapshot) request(name string, usable map[string]*metadata.Topic) copiedGroup {
	g := snap.groups[name]
	withState := g.shardsWithState(usable)
	return copiedGroup{
		Share: g.share, Complete: snap.complete(name, usable), WithState: withState,
		Offsets: append(snap.resolve(usable, g.offsets), snap.startingOffsets(g, usable)...),
		Queues:  append(withoutShards(snap.resolve(usable, g.queues), withState), snap.deletedQueues(name, usable)...),
	}
}

// usable returns the topics, by name, for which snap has valid positions.
func (snap *sourceSnapshot) usable(topics []*metadata.Topic) map[string]*metadata.Topic {
	usable := map[string]*metadata.Topic{}
	for _, t := range topics {
		name := t.FullName()
		wasRead := snap.topics[name] == t.ID && snap.found[name] && snap.unknown[name] == ""
		if wasRead && followsOffsets(t) && !t.InMirrorState(metadata.MirrorStopping) { // it has no stop offsets yet
			usable[name] = t
		}
	}
	return usable
}

// resolve returns the offsets that belong to the usable topics, limited to the records that were copied.
func (snap *sourceSnapshot) resolve(
	usable map[string]*metadata.Topic, offsets map[topicPartition]copiedOffset,
) (list []copiedOffset) {
	for tp, o := range offsets {
		t := usable[tp.topic]
		if t == nil || !t.WasCopied(tp.partition) {
			continue
		}
		end, known := snap.ends[tp]
		if !t.ReadOnly() {
			end, known = t.StopOffset(tp.partition), true
		}
		if known {
			list = append(list, copiedOffset{t.Shard(tp.partition), min(o.Offset, end), o.Metadata})
		}
	}
	return list
}

// complete returns the topics of a group's copied offsets for which snap proves that the group has no further ones.
// Kafka drops the offsets of a deleted topic, so a topic counts only while it is being copied and exists on the source.
func (snap *sourceSnapshot) complete(group string, usable map[string]*metadata.Topic) (topics []ids.TopicID) {
	if g := snap.groups[group]; g.err != nil || g.assumedEmpty {
		return nil
	}
	for _, t := range usable {
		if t.Copying() && slices.Contains(snap.copied.groups[group].Topics, t.ID) {
			topics = append(topics, t.ID)
		}
	}
	return topics
}

// admission returns w with the exceptions that remain once its group's offsets for the stored topics are stored. It
// returns false if the group was not read.
func (snap *sourceSnapshot) admission(w waitingGroup, stored map[string]*metadata.Topic) (waitingGroup, bool) {
	g := snap.groups[w.Group]
	if g == nil || g.err != nil || snap.topics == nil {
		return w, false
	}
	except := map[ids.TopicID]bool{}
	for _, name := range slices.AppendSeq(slices.Clone(g.lastSubscribed), maps.Keys(g.topics())) {
		// The offsets of a topic that the source has replaced will never be stored.
		if id, isCopy := snap.topics[name]; isCopy && snap.found[name] && stored[name] == nil {
			except[id] = true
		}
	}
	for name := range snap.unknown { // the source omits the offsets of a topic that it hides
		except[snap.topics[name]] = true
	}
	w.Overdue, w.Except = nil, slices.Collect(maps.Keys(except))
	return w, true
}

// newStarts returns the log start offsets that may apply. A group whose offsets are older than snap may still need the
// records below the starts of its topics.
func (snap *sourceSnapshot) newStarts(usable map[string]*metadata.Topic, failed map[string]error) []copiedOffset {
	if len(failed) > 0 && snap.copied.incomplete {
		return nil
	}
	needed := map[ids.TopicID]bool{}
	for group := range failed {
		for _, id := range slices.Concat(snap.copied.groups[group].Topics, snap.copied.groups[group].Queues) {
			needed[id] = true
		}
	}
	starts := map[topicPartition]copiedOffset{}
	for tp, start := range snap.starts {
		if t := usable[tp.topic]; t != nil && t.Copying() && !needed[t.ID] {
			starts[tp] = copiedOffset{Offset: start}
		}
	}
	return snap.resolve(usable, starts)
}
