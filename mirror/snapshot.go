package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// maxListedGroups limits each list of groups in a trackerStatus.
const maxListedGroups = 100

var appliedMethod = rpc.NewMethod[appliedSnapshot, rpc.Empty]("Mirrors.Applied", rpc.Control)

// appliedSnapshot tells every node what may proceed now that the offsets of a snapshot are stored.
type appliedSnapshot struct {
	Mirror string
	Admit  []waitingGroup
	Starts []copiedOffset // the source's log start offsets
}

// sourceSnapshot is a reading of the source, in the order of its fields. Whatever a group had written before it committed
// an offset is therefore below the ends, and no group is behind a start unless it was so on the source.
type sourceSnapshot struct {
	waiting []waitingGroup
	read    time.Time
	starts  map[topicPartition]ids.Offset
	groups  map[string]*sourceGroup
	// topics holds the copies by name. A copy that is deleted and created again has another ID.
	topics map[string]ids.TopicID
	stable map[topicPartition]ids.Offset // only during a promotion
	ends   map[topicPartition]ids.Offset // high watermarks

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
func (t *tracker) readPositions(ctx context.Context, m *metadata.Mirror, control *client) *sourceSnapshot {
	snap := &sourceSnapshot{waiting: t.opts.collect(ctx).waiting[m.Name], read: t.opts.Now()}
	// A partition without a start keeps its records until the next snapshot.
	copying := partitionsOf(m.TopicsIn(t.opts.Controller.Image()), (*metadata.Topic).Copying)
	snap.starts, _ = listOffsets(ctx, control, earliestOffset, copying)
	var err error
	if snap.groups, err = readGroups(ctx, control, m, snap.waiting); err != nil {
		snap.problem = err.Error()
	}
	return snap
}

// readEnds completes snap with the ends of the mirror's topics.
func (snap *sourceSnapshot) readEnds(ctx context.Context, control *client, topics []*metadata.Topic) {
	snap.topics = map[string]ids.TopicID{}
	for _, t := range topics {
		snap.topics[t.FullName()] = t.ID
	}
	// A partition without a result counts as having an open transaction.
	snap.stable, _ = listOffsets(ctx, control, stableOffset, partitionsOf(topics, isPromoting))
	var err error
	snap.ends, err = listOffsets(ctx, control, latestOffset, partitionsOf(topics, (*metadata.Topic).Copying))
	for _, tp := range partitionsOf(topics, (*metadata.Topic).Copying) {
		if _, ok := snap.ends[tp]; !ok {
			snap.problem = cmp.Or(snap.problem, fmt.Sprintf("the end of %v is unknown: %v", tp,
				explain("the source", cmp.Or(err, errNoResult))))
		}
	}
}

// blocker describes what keeps snap from applying, or returns "". Limiting each offset to its own partition would not be
// enough: a group would skip input whose output has not been copied.
func (snap *sourceSnapshot) blocker(topics []*metadata.Topic, shards map[ids.ShardID]shardStatus) string {
	for _, t := range topics {
		switch {
		case t.InMirrorState(metadata.MirrorFailed):
			return "topic " + t.FullName() + " has failed"
		case t.InMirrorState(metadata.MirrorStopping): // its stop offsets are not known yet
			return "topic " + t.FullName() + " is stopping"
		}
	}
	if snap.problem != "" {
		return snap.problem
	}
	for _, t := range topics {
		if !t.Copying() || snap.topics[t.FullName()] != t.ID {
			continue
		}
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
	}
	return ""
}

// resolve returns the offsets that belong to the topics, limited to the records that were copied.
func (snap *sourceSnapshot) resolve(
	topics map[string]*metadata.Topic, offsets map[topicPartition]copiedOffset,
) (list []copiedOffset) {
	for tp, o := range offsets {
		t := topics[tp.topic]
		if t == nil || snap.topics[tp.topic] != t.ID || tp.partition < 0 || int(tp.partition) >= len(t.Mirror.Shards) {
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

// absent returns the waiting groups that have no offsets to wait for.
func (snap *sourceSnapshot) absent(uncopied map[string]bool) (list []waitingGroup) {
	for _, w := range snap.waiting {
		g := snap.groups[w.Group]
		if g == nil || g.err != nil {
			continue
		}
		matters := func(tp topicPartition) bool { return uncopied[tp.topic] || !snap.topics[tp.topic].IsZero() }
		if !slices.ContainsFunc(slices.Collect(maps.Keys(g.offsets)), matters) {
			list = append(list, w)
		}
	}
	return list
}

// apply stores the offsets of a snapshot that has no blocker, and reports whether all of them are stored.
func (t *tracker) apply(ctx context.Context, m *metadata.Mirror, snap *sourceSnapshot, topics []*metadata.Topic) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	byName := map[string]*metadata.Topic{}
	for _, topic := range topics {
		byName[topic.FullName()] = topic
	}
	copied, local, failed := t.copyGroups(ctx, m, snap, byName)
	applied := appliedSnapshot{Mirror: m.Name}
	for _, w := range snap.waiting {
		if snap.groups[w.Group] != nil && failed[w.Group] == nil {
			applied.Admit = append(applied.Admit, w)
		}
	}
	var problems []string
	for _, name := range slices.Sorted(maps.Keys(failed)) {
		problems = append(problems, explainGroup(name, failed[name]))
	}
	// A group whose offsets are older than this snapshot may still need the records below its starts.
	complete := !slices.ContainsFunc(slices.Collect(maps.Keys(failed)), snap.isListed)
	if complete {
		starts := map[topicPartition]copiedOffset{}
		for tp, start := range snap.starts {
			starts[tp] = copiedOffset{Offset: start}
		}
		applied.Starts = snap.resolve(byName, starts)
	}
	if len(applied.Admit)+len(applied.Starts) > 0 {
		t.announce(ctx, applied)
	}
	t.update(func(s *trackerStatus) {
		s.Groups, s.GroupProblems, s.OffsetsProblem = copied, problems[:min(len(problems), maxListedGroups)], ""
		s.LocalGroups = local[:min(len(local), maxListedGroups)]
		if complete {
			s.SnapshotMs = snap.read.UnixMilli()
		}
	})
	return complete
}

// isListed distinguishes a group that exists on the source from one that was read only because it waits here.
func (snap *sourceSnapshot) isListed(group string) bool { return snap.groups[group].listed }

// copyGroups sends each group's offsets to its coordinator. It returns the number of groups that have taken them, and
// the sorted names of those that have run here.
func (t *tracker) copyGroups(
	ctx context.Context, m *metadata.Mirror, snap *sourceSnapshot, topics map[string]*metadata.Topic,
) (copied int, local []string, failed map[string]error) {
	var incarnation uint64
	if tenant := t.opts.Controller.Image().Tenant(m.Tenant); tenant != nil {
		incarnation = tenant.Incarnation
	}
	failed = map[string]error{}
	var mu sync.Mutex
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentCalls)
	to := leader.Client{RPC: t.opts.RPC, Image: t.opts.Controller.Image, Timeout: proposeTimeout}
	for name, g := range snap.groups {
		req := copiedGroup{m.Tenant, incarnation, name, g.share, snap.resolve(topics, g.offsets)}
		if g.err == nil && len(req.Offsets) == 0 {
			continue
		}
		calls.Go(func() error {
			res, err := copyResult{}, g.err
			if err == nil {
				res, err = leader.Call(ctx, to, copyGroupMethod, groups.ShardIDOf(req.key()), req)
			}
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
				failed[name] = err
			case res.Local:
				local = append(local, name)
			default:
				copied++
			}
			return nil
		})
	}
	_ = calls.Wait() // the errors are in failed
	slices.Sort(local)
	return copied, local, failed
}

// announce sends applied to every node. One that misses it catches up with the next snapshot.
func (t *tracker) announce(ctx context.Context, applied appliedSnapshot) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	for range appliedMethod.Broadcast(ctx, t.opts.RPC, t.opts.Nodes(), applied) { // waits for the calls
	}
}

func (s *Service) serveApplied(_ context.Context, _ ids.NodeID, applied appliedSnapshot) (none rpc.Empty, _ error) {
	s.opts.Gate.release(applied.Mirror, applied.Admit)
	b := s.opts.Broker
	if b == nil {
		return none, nil
	}
	for _, start := range applied.Starts {
		t, p := b.Image().TopicByID(start.Shard.Topic), start.Shard.Partition
		if t == nil || !t.Copying() || p < 0 || int(p) >= len(t.Partitions) || t.Partitions[p].Leader != b.Self() {
			continue
		}
		if shard, err := b.Shard(t, p); err == nil && start.Offset > shard.Bounds().Start {
			// The next snapshot repeats this.
			_ = broker.MirrorWriter{Shard: shard}.AdvanceStart(min(start.Offset, shard.Bounds().LastStable))
		}
	}
	return none, nil
}
