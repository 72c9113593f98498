package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// maxListed limits each list of groups or topics in a trackerStatus.
const maxListed = 100

var appliedMethod = rpc.NewMethod[appliedSnapshot, rpc.Empty]("Mirrors.Applied", rpc.Control)

// appliedSnapshot tells every node what may proceed now that the offsets of a snapshot are stored.
type appliedSnapshot struct {
	Admit  []waitingGroup
	Starts []copiedOffset // the source's log start offsets
	// Unreadable lists the waiting groups whose offsets the source has denied, omitted or garbled.
	Unreadable []waitingGroup
	// Abandoned lists the waiting groups whose source has not responded for maxStoppedWait. It requires metadata
	// version 4.
	Abandoned []waitingGroup
}

// apply stores the offsets of a snapshot that has no blocker. It describes the failures that delay a promotion.
func (t *tracker) apply(
	ctx context.Context, m *metadata.Mirror, snap *sourceSnapshot, topics []*metadata.Topic,
) (problems []string) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	usable := snap.usable(topics)
	requests := map[string]copiedGroup{}
	for name := range snap.groups {
		requests[name] = snap.request(name, usable)
	}
	results, failed := t.copyGroups(ctx, m, snap, requests)
	applied := appliedSnapshot{Starts: snap.newStarts(usable, failed)}
	for _, w := range snap.waiting {
		if admitted, ok := snap.admission(w, usable); ok && failed[w.Group] == nil {
			applied.Admit = append(applied.Admit, admitted)
		}
	}
	t.announce(ctx, applied)

	// A group that is missing from the list may read any topic.
	problems = snap.unlistedGroups()
	shown := slices.Clone(problems)
	var local, onBoth []string
	for _, name := range slices.Sorted(maps.Keys(failed)) {
		shown = append(shown, explainGroup(name, failed[name]))
		if snap.groups[name].delaysPromotion(usable, snap.copied.groups[name]) {
			problems = append(problems, shown[len(shown)-1])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(usable)) {
		// This can only be a stopped topic. Its queues keep older positions, and its groups go on.
		if err := snap.queues[name].err; err != nil {
			shown = append(shown, fmt.Sprintf("the queues of %s: %v", name, err))
		}
	}
	shown = append(shown, snap.unwatched...)
	followed := 0
	for _, name := range slices.Sorted(maps.Keys(results)) {
		r := results[name]
		if r.Followed > 0 {
			followed++
		}
		if r.Kept > 0 {
			local = append(local, name)
		}
		if r.HasMembers && snap.groups[name].active {
			onBoth = append(onBoth, name)
		}
	}
	t.update(func(s *trackerStatus) {
		s.Groups, s.GroupProblems, s.OffsetsProblem, s.SnapshotMs = followed, firstListed(shown), "", snap.read.UnixMilli()
		s.LocalGroups, s.GroupsOnBoth = firstListed(local), firstListed(onBoth)
	})
	return problems
}

// delaysPromotion reports whether a group that could not be copied may have offsets for a topic that is being promoted.
func (g *sourceGroup) delaysPromotion(usable map[string]*metadata.Topic, copied groups.CopiedGroup) bool {
	for name := range g.topics() {
		if t := usable[name]; t != nil && isPromoting(t) {
			return true
		}
	}
	// The offsets of an unread group are unknown, so its earlier copies show which topics it reads.
	for _, t := range usable {
		hadOffsets := slices.Contains(copied.Topics, t.ID) || slices.Contains(copied.Queues, t.ID)
		if g.err != nil && hadOffsets && isPromoting(t) {
			return true
		}
	}
	// Any other group that the source does not list was read only because of its name here.
	return g.listed && g.err != nil
}

func firstListed[T any](list []T) []T { return list[:min(len(list), maxListed)] }

// admitEarly ends the waits that need not wait for a snapshot to apply: those for topics in which the group has no
// offsets, and the overdue ones for stopped topics, which take the offsets of snap. snap may be old, and waiting is
// current.
func (t *tracker) admitEarly(ctx context.Context, m *metadata.Mirror, snap *sourceSnapshot, waiting []waitingGroup) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	usable := snap.usable(m.TopicsIn(t.opts.Controller.Image()))
	overdue := map[string]map[string]*metadata.Topic{} // by group and name
	for _, w := range waiting {
		for name, topic := range usable {
			if !topic.ReadOnly() && snap.groups[w.Group] != nil && slices.Contains(w.Overdue, topic.ID) {
				if overdue[w.Group] == nil {
					overdue[w.Group] = map[string]*metadata.Topic{}
				}
				overdue[w.Group][name] = topic
			}
		}
	}
	requests := map[string]copiedGroup{}
	for name, topics := range overdue {
		requests[name] = snap.request(name, topics)
	}
	_, failed := t.copyGroups(ctx, m, snap, requests)
	var applied appliedSnapshot
	for _, w := range snap.waiting { // only these began before the reading
		if admitted, ok := snap.admission(w, overdue[w.Group]); ok && failed[w.Group] == nil {
			applied.Admit = append(applied.Admit, admitted)
		}
	}
	t.announce(ctx, applied)
}

// reportUnreadable keeps the groups waiting whose offsets snap lacks although the source has responded.
func (t *tracker) reportUnreadable(ctx context.Context, snap *sourceSnapshot) {
	var applied appliedSnapshot
	var problems []string
	for _, w := range snap.waiting {
		if g := snap.groups[w.Group]; g != nil && g.err != nil {
			applied.Unreadable, problems = append(applied.Unreadable, w), append(problems, explainGroup(w.Group, g.err))
		}
	}
	t.announce(ctx, applied)
	slices.Sort(problems)
	t.update(func(s *trackerStatus) { s.UnreadableGroups = firstListed(slices.Compact(problems)) })
}

// copyGroups sends each request to the coordinator of its group and applies the pages of its queues, unless the group
// could not be read.
func (t *tracker) copyGroups(
	ctx context.Context, m *metadata.Mirror, snap *sourceSnapshot, requests map[string]copiedGroup,
) (results map[string]groups.CopyResult, failed map[string]error) {
	results, failed = map[string]groups.CopyResult{}, map[string]error{}
	var mu sync.Mutex
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentCalls)
	to := leader.Client{RPC: t.opts.RPC, Image: t.opts.Controller.Image, Timeout: proposeTimeout}
	tenant := t.opts.tenantOf(m)
	for name, req := range requests {
		readErr := snap.groups[name].err
		needsCoordinator := len(req.Offsets)+len(req.Complete)+len(req.Queues) > 0
		if readErr == nil && !needsCoordinator && len(req.WithState) == 0 {
			continue
		}
		req.Tenant, req.Incarnation, req.Group = tenant.Tenant, tenant.Incarnation, name
		calls.Go(func() error {
			res, err := groups.CopyResult{}, readErr
			if err == nil && needsCoordinator {
				res, err = leader.Call(ctx, to, copyGroupMethod, groups.ShardIDOf(req.key()), req)
			}
			// The queues come last, because the deletion of a share group also deletes those of its name.
			if readErr == nil {
				err = cmp.Or(err, t.copyQueueStates(ctx, snap.groups[name], req.WithState, &res))
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed[name] = err
			} else {
				results[name] = res
			}
			return nil
		})
	}
	_ = calls.Wait() // the errors are in failed
	return results, failed
}

// announce sends applied to every node. One that misses it catches up with the next snapshot.
func (t *tracker) announce(ctx context.Context, applied appliedSnapshot) {
	if len(applied.Admit)+len(applied.Starts)+len(applied.Unreadable)+len(applied.Abandoned) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	for range appliedMethod.Broadcast(ctx, t.opts.RPC, t.opts.Nodes(), applied) { // waits for the calls
	}
}

func (s *Service) serveApplied(_ context.Context, _ ids.NodeID, applied appliedSnapshot) (none rpc.Empty, _ error) {
	s.opts.Gate.release(applied.Admit)
	s.opts.Gate.prolong(applied.Unreadable)
	s.opts.Gate.abandon(applied.Abandoned)
	b := s.opts.Broker
	if b == nil {
		return none, nil
	}
	for _, start := range applied.Starts {
		// Every node receives all starts, and its metadata may be older or newer than the tracker's.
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
