package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	// groupsPerRequest limits the size of a response with offsets.
	groupsPerRequest = 100
	// maxConcurrentCalls limits the calls for groups, queues or partitions that run at once.
	maxConcurrentCalls = 16
)

var copyGroupMethod = rpc.NewMethod[copiedGroup, copyResult]("Mirrors.CopyGroup", rpc.Control)

// sourceGroup holds the positions of a group on the source.
type sourceGroup struct {
	listed  bool
	share   bool
	offsets map[topicPartition]copiedOffset // without Shard
	err     error                           // why they are unknown
}

// copiedGroup is a request to a group's coordinator.
type copiedGroup struct {
	Tenant      string
	Incarnation uint64
	Group       string
	Share       bool
	Offsets     []copiedOffset
}

func (g *copiedGroup) key() groups.Key {
	return groups.Key{Tenant: g.Tenant, Incarnation: g.Incarnation, Group: g.Group}
}

type copyResult struct {
	Local bool // the group has run on this cluster, so nothing was changed
}

type copiedOffset struct {
	Shard    ids.ShardID
	Offset   ids.Offset
	Metadata string
}

// readGroups reads the groups that m selects, and the waiting ones.
func readGroups(ctx context.Context, c *client, m *metadata.Mirror, waiting []waitingGroup) (map[string]*sourceGroup, error) {
	admin := kadm.NewClient(c.Client)
	listed, err := admin.ListGroups(ctx)
	if err != nil {
		return nil, fmt.Errorf("cannot list the source's groups: %w", explain("the source", err))
	}
	// A list omits the groups that the user may not describe, and one whose coordinator is moving. A waiting group must
	// not start without offsets in either case, so it is read by name.
	names := listed.Groups()
	for _, w := range waiting {
		names = append(names, w.Group)
	}
	selected, err := selectNames(ctx, m.Groups, m.ExcludeGroups, names)
	if err != nil {
		return nil, err
	}
	found := map[string]*sourceGroup{}
	var consumers, shares []string
	for _, name := range slices.Sorted(maps.Keys(selected)) {
		listing, isListed := listed[name]
		g := &sourceGroup{listed: isListed, share: listing.ProtocolType == "share", err: errNoResult}
		if found[name] = g; g.share {
			shares = append(shares, name)
		} else {
			consumers = append(consumers, name)
		}
	}
	for chunk := range slices.Chunk(consumers, groupsPerRequest) {
		readConsumerGroups(ctx, admin, chunk, found)
	}
	for chunk := range slices.Chunk(shares, groupsPerRequest) {
		readShareGroups(ctx, admin, chunk, found)
	}
	for _, g := range found {
		// A source that has never had a group may have no coordinator either.
		if errors.Is(g.err, kerr.GroupIDNotFound) || len(listed) == 0 && errors.Is(g.err, kerr.CoordinatorNotAvailable) {
			g.err = nil
		}
	}
	return found, nil
}

func readConsumerGroups(ctx context.Context, admin *kadm.Client, names []string, found map[string]*sourceGroup) {
	for name, fetched := range admin.FetchManyOffsets(ctx, names...) {
		if g := found[name]; g != nil {
			g.err = fetched.Err
			fetched.Fetched.Each(func(o kadm.OffsetResponse) { g.add(o.Topic, o.Partition, o.At, o.Metadata, o.Err) })
		}
	}
}

func readShareGroups(ctx context.Context, admin *kadm.Client, names []string, found map[string]*sourceGroup) {
	described, err := admin.DescribeShareGroupOffsets(ctx, names...)
	for _, name := range names {
		d, ok := described[name]
		g := found[name]
		if ok {
			g.err = d.Err
		} else if err != nil {
			g.err = err
		}
		for topic, partitions := range d.Offsets {
			for p, o := range partitions {
				g.add(topic, p, o.StartOffset, "", o.Err)
			}
		}
	}
}

func (g *sourceGroup) add(topic string, partition int32, offset int64, text string, err error) {
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition), errors.Is(err, kerr.TopicAuthorizationFailed):
		// The mirror does not copy this topic either.
	case err != nil:
		g.err = err
	case offset >= 0:
		if g.offsets == nil {
			g.offsets = map[topicPartition]copiedOffset{}
		}
		g.offsets[topicPartition{topic, partition}] = copiedOffset{Offset: ids.Offset(offset), Metadata: text}
	}
}

// explainGroup describes why the offsets of a group are not copied.
func explainGroup(name string, err error) string {
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		err = errors.New("the source's user needs the permission Describe on it")
	}
	return fmt.Sprintf("group %.200q: %v (to omit it, use --exclude-groups)", name, err)
}

// serveCopyGroup stores a group's offsets on its coordinator.
func (s *Service) serveCopyGroup(ctx context.Context, _ ids.NodeID, g copiedGroup) (none copyResult, err error) {
	switch {
	case s.opts.Groups == nil:
		return none, errcode.New(errcode.CoordinatorNotAvailable, "its coordinator has no Kafka listener")
	case g.Share:
		err = s.copyShareGroup(ctx, &g)
	default:
		offsets := make([]groups.OffsetCommit, len(g.Offsets))
		for i, o := range g.Offsets {
			offsets[i] = groups.OffsetCommit{
				Topic: o.Shard.Topic, Partition: o.Shard.Partition, Offset: int64(o.Offset), Metadata: o.Metadata,
			}
		}
		err = s.opts.Groups.CopyOffsets(g.key(), offsets)
	}
	if errors.Is(err, groups.ErrLocalGroup) {
		return copyResult{Local: true}, nil
	}
	return none, err
}

func (s *Service) copyShareGroup(ctx context.Context, g *copiedGroup) error {
	topics := map[ids.TopicID]bool{}
	for _, o := range g.Offsets {
		topics[o.Shard.Topic] = true
	}
	return s.opts.Groups.ChangeShare(&groups.ShareChange{
		Key: g.key(), Kind: groups.SeekQueues, Copied: true, Topics: slices.SortedFunc(maps.Keys(topics), ids.TopicID.Compare),
		Apply: func([]ids.TopicID) error {
			var calls errgroup.Group
			calls.SetLimit(maxConcurrentCalls)
			for _, o := range g.Offsets {
				calls.Go(func() error { return s.opts.Queues.Follow(ctx, o.Shard, g.Group, o.Offset) })
			}
			return calls.Wait()
		},
	})
}
