package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/pace"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	// groupsPerRequest limits the size of a response with offsets.
	groupsPerRequest = 100
	// groupsTimeout limits a request about groups, so that one without a response leaves time for the others.
	groupsTimeout = 8 * time.Second
	// maxConcurrentCalls limits the calls for groups, queues or partitions that run at once.
	maxConcurrentCalls = 16
)

var (
	copyGroupMethod    = rpc.NewMethod[copiedGroup, groups.CopyResult]("Mirrors.CopyGroup", rpc.Control)
	copiedGroupsMethod = rpc.NewMethod[tenantRef, []groups.CopiedGroup]("Mirrors.CopiedGroups", rpc.Control)
)

type tenantRef struct {
	Tenant      string
	Incarnation uint64
}

func (o *Options) tenantOf(m *metadata.Mirror) tenantRef {
	ref := tenantRef{Tenant: m.Tenant}
	if tenant := o.Controller.Image().Tenant(m.Tenant); tenant != nil {
		ref.Incarnation = tenant.Incarnation
	}
	return ref
}

// copiedGroups holds the local groups that have copied positions in the topics of one mirror.
type copiedGroups struct {
	groups     map[string]groups.CopiedGroup
	incomplete bool // a coordinator has not responded
}

// collectCopied asks all coordinators.
func (o *Options) collectCopied(ctx context.Context, m *metadata.Mirror) copiedGroups {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	image, all := o.Controller.Image(), copiedGroups{groups: map[string]groups.CopiedGroup{}}
	isOwn := func(id ids.TopicID) bool {
		t := image.TopicByID(id)
		return t != nil && t.Copying() && t.Mirror.Name == m.Name
	}
	for r := range copiedGroupsMethod.Broadcast(ctx, o.RPC, o.Nodes(), o.tenantOf(m)) {
		all.incomplete = all.incomplete || r.Err != nil
		for _, g := range r.Value {
			if slices.ContainsFunc(g.Topics, isOwn) || slices.ContainsFunc(g.Queues, isOwn) {
				other := all.groups[g.Name] // queues are on the leaders of their partitions
				g.Topics, g.Queues = slices.Concat(g.Topics, other.Topics), slices.Concat(g.Queues, other.Queues)
				g.Share = g.Share || other.Share
				all.groups[g.Name] = g
			}
		}
	}
	return all
}

func (s *Service) serveCopiedGroups(_ context.Context, _ ids.NodeID, ref tenantRef) ([]groups.CopiedGroup, error) {
	list := s.copiedQueues()
	if s.opts.Groups == nil {
		return list, nil
	}
	coordinated, err := s.opts.Groups.CopiedGroups(ref.Tenant, ref.Incarnation)
	return append(list, coordinated...), err
}

// sourceGroup holds the positions of a group on the source.
type sourceGroup struct {
	listed bool
	share  bool
	// active is set if it has members there. Unless hasState is set, that is a guess.
	active, hasState bool
	// assumedEmpty is set if the source could not look the group up, but has no group at all.
	assumedEmpty bool
	offsets      map[topicPartition]copiedOffset // without Shard
	err          error                           // why they are unknown
	// queues holds the positions of the queues with this name, other than those in the offsets of a share group.
	queues map[topicPartition]copiedOffset
	// reported holds the positions of all queues with this name, and states those whose whole state is copied.
	reported map[topicPartition]ids.Offset
	states   map[topicPartition]*queueState
	// subscribed holds the topics that the members read, as far as they are known, and lastSubscribed those of the
	// latest reading that found any.
	subscribed, lastSubscribed []string
}

// topics returns the topics in which g has a position.
func (g *sourceGroup) topics() map[string]bool {
	topics := map[string]bool{}
	for tp := range g.offsets {
		topics[tp.topic] = true
	}
	for tp := range g.queues {
		topics[tp.topic] = true
	}
	return topics
}

// copiedGroup is a request to a group's coordinator.
type copiedGroup struct {
	Tenant      string
	Incarnation uint64
	Group       string
	Share       bool
	Offsets     []copiedOffset
	Complete    []ids.TopicID  // see groups.CopyRequest
	Queues      []copiedOffset // see sourceGroup.queues; NoOffset and queue.RetiredPosition delete a queue
	// WithState lists the queues whose state the tracker copies itself. A share group's Offsets do not move them.
	WithState []ids.ShardID
}

func (g *copiedGroup) key() groups.Key {
	return groups.Key{Tenant: g.Tenant, Incarnation: g.Incarnation, Group: g.Group}
}

type copiedOffset struct {
	Shard    ids.ShardID
	Offset   ids.Offset
	Metadata string
}

// readGroups reads the groups that m selects, among those that the source lists, that wait, or that were copied before.
func (snap *sourceSnapshot) readGroups(ctx context.Context, c *client, m *metadata.Mirror) error {
	admin := kadm.NewClient(c.Client)
	listed, err := admin.ListGroups(ctx)
	partial, isSharded := errors.AsType[*kadm.ShardErrors](err)
	isPartial := isSharded && !partial.AllFailed
	if err != nil && !isPartial {
		return fmt.Errorf("cannot list the source's groups: %w", explain("the source", err))
	}
	// A list omits the groups that the user may not describe, and one whose coordinator is moving. In either case, a
	// waiting group must not start without offsets, and a copied one must keep them. So these are read by name.
	names := slices.AppendSeq(listed.Groups(), maps.Keys(snap.copied.groups))
	names = append(names, plainNames(m.Groups)...) // the operator must learn if one of these is denied
	for _, w := range snap.waiting {
		names = append(names, w.Group)
	}
	selected, err := selectNames(ctx, m.Groups, m.ExcludeGroups, names)
	if err != nil {
		return err
	}
	found := map[string]*sourceGroup{}
	var consumers, shares []string
	for _, name := range slices.Sorted(maps.Keys(selected)) {
		listing, isListed := listed[name]
		g := &sourceGroup{listed: isListed, share: listing.ProtocolType == "share", err: errNoResult}
		// Only the list reveals a group's kind. Read as a consumer group, a share group seems to have no offsets.
		g.share = g.share || !isListed && snap.copied.groups[name].Share
		g.hasState = listing.State != ""
		g.active = g.hasState && listing.State != "Empty" && listing.State != "Dead"
		if found[name] = g; g.share {
			shares = append(shares, name)
		} else {
			consumers = append(consumers, name)
		}
	}
	readInChunks(ctx, c.clock, admin, consumers, found, readConsumerGroups)
	readInChunks(ctx, c.clock, admin, shares, found, readShareGroups)
	readSubscriptions(ctx, c, admin, listed, found)
	for _, g := range found {
		if errors.Is(g.err, kerr.GroupIDNotFound) {
			g.err = nil // the source confirms that the group has no offsets
		}
	}
	snap.groups, snap.noneListed = found, len(listed) == 0
	if isPartial {
		snap.unlisted = explain("a broker", partial.Errs[0].Err)
		failUnlistedGroups(ctx, c, found, partial.Errs)
	}
	return nil
}

// groupReader sets the offsets and the error of the named groups, and changes no others. It returns the groups whose
// error may be due to another one in the same request.
type groupReader func(ctx context.Context, admin *kadm.Client, names []string, found map[string]*sourceGroup) []string

// readInChunks reads many groups in each request, and singly those that may have failed because of another.
func readInChunks(
	ctx context.Context, clock *pace.Clock, admin *kadm.Client, names []string, found map[string]*sourceGroup,
	read groupReader,
) {
	var failed []string
	for chunk := range slices.Chunk(names, groupsPerRequest) {
		limited, cancel := clock.WithTimeout(ctx, groupsTimeout)
		// A single suspect has caused its own failure.
		if suspects := read(limited, admin, chunk, found); len(suspects) > 1 {
			failed = append(failed, suspects...)
		}
		cancel()
	}
	ctx, cancel := clock.WithTimeout(ctx, groupsTimeout)
	defer cancel()
	// One at a time, because a malformed response fails all requests that are in flight on its connection.
	for _, name := range failed {
		read(ctx, admin, []string{name}, found)
	}
}

func readConsumerGroups(
	ctx context.Context, admin *kadm.Client, names []string, found map[string]*sourceGroup,
) (suspects []string) {
	results := admin.FetchManyOffsets(ctx, names...)
	for _, name := range names {
		fetched, ok := results[name]
		if !ok {
			continue
		}
		g := found[name]
		g.err = fetched.Err
		fetched.Fetched.Each(func(o kadm.OffsetResponse) { g.add(o.Topic, o.Partition, o.At, o.Metadata, o.Err) })
		// An error code concerns only this group. Any other error has failed the whole request.
		if fetched.Err != nil && !errors.As(fetched.Err, new(*kerr.Error)) {
			suspects = append(suspects, name)
		}
	}
	return suspects
}

func readShareGroups(
	ctx context.Context, admin *kadm.Client, names []string, found map[string]*sourceGroup,
) (suspects []string) {
	described, err := admin.DescribeShareGroupOffsets(ctx, names...)
	for _, name := range names {
		d, ok := described[name]
		g := found[name]
		if ok {
			g.err = d.Err
		} else if err != nil {
			g.err, suspects = err, append(suspects, name) // kadm fails the whole request if one group is denied
		}
		for topic, partitions := range d.Offsets {
			for p, o := range partitions {
				g.add(topic, p, o.StartOffset, "", o.Err)
			}
		}
	}
	return suspects
}

var errMalformedOffsets = errors.New("the source has sent malformed offsets")

func (g *sourceGroup) add(topic string, partition int32, offset int64, text string, err error) {
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition), errors.Is(err, kerr.TopicAuthorizationFailed):
		// The mirror does not copy this topic either.
	case err != nil:
		g.err = err
	case offset < -1 || partition < 0:
		g.err = errMalformedOffsets
	case offset >= 0:
		if g.offsets == nil {
			g.offsets = map[topicPartition]copiedOffset{}
		}
		g.offsets[topicPartition{topic, partition}] = copiedOffset{Offset: ids.Offset(offset), Metadata: text}
	}
}

// explainGroup describes why the offsets of a group are not copied.
func explainGroup(name string, err error) string {
	if errors.Is(err, errQueueBehind) {
		return fmt.Sprintf("group %.200q: %v", name, err) // it needs no remedy
	}
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		err = errors.New("the source's user needs the permission Describe on it")
	}
	remedy := "to let it start without its offsets, add it to the mirror's --exclude-groups"
	if errcode.Of(err) == errcode.GroupIDNotFound { // its namesake here is of the other kind
		remedy = "delete the group here with felixctl group delete, or omit it with --exclude-groups"
	}
	return fmt.Sprintf("group %.200q: %v (%s)", name, err, remedy)
}

// serveCopyGroup stores a group's offsets on its coordinator.
func (s *Service) serveCopyGroup(ctx context.Context, _ ids.NodeID, g copiedGroup) (groups.CopyResult, error) {
	res, groupErr := s.copyGroup(ctx, &g)
	// The queues come last, because the deletion of a share group also deletes those of its name.
	kept, queueErr := s.followQueues(ctx, g.Group, g.Queues)
	res.Followed, res.Kept = res.Followed+len(g.Queues)-kept, res.Kept+kept
	return res, cmp.Or(groupErr, queueErr)
}

func (s *Service) copyGroup(ctx context.Context, g *copiedGroup) (none groups.CopyResult, _ error) {
	switch {
	case len(g.Offsets)+len(g.Complete) == 0:
		return none, nil
	case s.opts.Groups == nil:
		return none, errcode.New(errcode.CoordinatorNotAvailable, "its coordinator has no Kafka listener")
	case g.Share && len(g.Offsets) == 0:
		return none, s.deleteShareGroup(ctx, g)
	case g.Share:
		return s.copyShareGroup(ctx, g)
	}
	req := &groups.CopyRequest{Key: g.key(), Offsets: make([]groups.OffsetCommit, len(g.Offsets)), Complete: g.Complete}
	for i, o := range g.Offsets {
		req.Offsets[i] = groups.OffsetCommit{
			Topic: o.Shard.Topic, Partition: o.Shard.Partition, Offset: int64(o.Offset), Metadata: o.Metadata,
		}
	}
	return s.opts.Groups.CopyOffsets(req)
}

// copyShareGroup moves the queues of a share group. Each queue knows whether it has been used here, so the group may
// have members meanwhile.
func (s *Service) copyShareGroup(ctx context.Context, g *copiedGroup) (res groups.CopyResult, _ error) {
	used, _ := s.opts.Groups.ShareTopics(g.key()) // the change below reports any error again
	added := map[ids.TopicID]bool{}
	for _, o := range g.Offsets {
		if !slices.Contains(used, o.Shard.Topic) {
			added[o.Shard.Topic] = true
		}
	}
	if len(added) > 0 {
		// Kafka's tools find the queues through the group. A member adds its own topics when it joins.
		err := s.opts.Groups.ChangeShare(&groups.ShareChange{
			Key: g.key(), Kind: groups.SeekQueues, Topics: slices.SortedFunc(maps.Keys(added), ids.TopicID.Compare),
			Apply: func([]ids.TopicID) error { return nil },
		})
		if err != nil && !errors.Is(err, groups.ErrNonEmptyGroup) {
			return res, err
		}
	}
	described, err := s.opts.Groups.DescribeShare(g.key())
	if err != nil {
		return res, err
	}
	positions := withoutShards(g.Offsets, g.WithState)
	kept, err := s.followQueues(ctx, g.Group, positions)
	return groups.CopyResult{Followed: len(positions) - kept, Kept: kept, HasMembers: len(described.Members) > 0}, err
}

// withoutShards returns the offsets that are not for one of shards.
func withoutShards(offsets []copiedOffset, shards []ids.ShardID) []copiedOffset {
	omitted := make(map[ids.ShardID]bool, len(shards))
	for _, shard := range shards {
		omitted[shard] = true
	}
	return slices.DeleteFunc(slices.Clone(offsets), func(o copiedOffset) bool { return omitted[o.Shard] })
}

// deleteShareGroup deletes the queues of the complete topics that were never used here, and the group if it has no
// others.
func (s *Service) deleteShareGroup(ctx context.Context, g *copiedGroup) error {
	var queues []copiedOffset
	for _, id := range g.Complete {
		if t := s.opts.Controller.Image().TopicByID(id); t != nil {
			for p := range int32(len(t.Partitions)) {
				queues = append(queues, copiedOffset{Shard: t.Shard(p), Offset: ids.NoOffset})
			}
		}
	}
	// While a queue may remain, keep the group's topics, so that Kafka's tools and the next snapshot still find it.
	if kept, err := s.followQueues(ctx, g.Group, queues); kept > 0 || err != nil {
		return err
	}
	// The next expiry deletes a group without topics.
	err := s.opts.Groups.ChangeShare(&groups.ShareChange{
		Key: g.key(), Kind: groups.DeleteQueues, Topics: slices.Clone(g.Complete),
		Apply: func([]ids.TopicID) error { return nil },
	})
	if errors.Is(err, groups.ErrNonEmptyGroup) || errors.Is(err, groups.ErrGroupNotFound) {
		return nil // it has changed since it was listed
	}
	return err
}

// followQueues returns the number of queues that have been used here, and therefore keep their positions.
func (s *Service) followQueues(ctx context.Context, group string, positions []copiedOffset) (int, error) {
	var kept atomic.Int64
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentCalls)
	for _, o := range positions {
		calls.Go(func() error {
			isLocal, err := s.opts.Queues.Follow(ctx, o.Shard, group, o.Offset)
			if isLocal {
				kept.Add(1)
			}
			return err
		})
	}
	err := calls.Wait()
	return int(kept.Load()), err
}
