package service

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue"
)

// ShareGroup is what a share consumer's front end knows about its group.
type ShareGroup interface {
	// StartRule returns the current value of share.auto.offset.reset.
	StartRule(context.Context) metadata.ShareStart
	// Subscription returns when the member has joined, and the topic's partition count when the group subscribed to it.
	// Each is 0 if the group's coordinator does not know it.
	Subscription(context.Context, ids.TopicID) (joinedMs int64, partitions int, _ error)
}

// ShareStart creates the queues that one fetch of a share consumer finds missing. It calls the leaders of a topic and
// the group's coordinator only once. It is safe for concurrent use.
type ShareStart struct {
	Group  ShareGroup
	Logger *zap.Logger

	mu     sync.Mutex
	topics map[ids.TopicID]*topicStart
}

// topicStart is what a fetch has learned from other nodes about a topic.
type topicStart struct {
	survey
	rule     metadata.ShareStart
	joinedMs int64 // for queue.Queue.Start
	// coordinatorErr means that the survey may take an added partition for an old one.
	coordinatorErr error
}

// NewSharePoller is like NewPoller, but creates a missing queue by the start rule of its share group. It returns
// ErrNoGroup if the next fetch should try again.
func (q Queue) NewSharePoller(ctx context.Context, req PollRequest, start *ShareStart) (*Poller, error) {
	p, err := q.newPoller(ctx, req, func(ctx context.Context) error { return q.startShared(ctx, start) })
	// Clients have no error code for this, and would exit on an unexpected one. The queue's status has a warning.
	if _, isCopy := errors.AsType[*metadata.CopiedQueueError](err); isCopy {
		return nil, ErrNoGroup
	}
	return p, err
}

func (q Queue) startShared(ctx context.Context, start *ShareStart) error {
	topic := start.onTopic(ctx, q)
	to, err := topic.position(q.shard.ID().Partition, q.shard.Bounds().End == 0)
	if err != nil {
		start.Logger.Warn("a share group cannot start on a partition while another one or its coordinator is unavailable",
			zap.String("group", q.name), zap.Error(err))
		return ErrNoGroup
	}
	if to == Latest && topic.rule.MaxAge > 0 {
		to = q.shard.Bounds().LastStable // before the search, so that no newer record is skipped
		found, ok, err := q.shard.OffsetForTime(ctx, q.s.opts.ClusterNow().Add(-topic.rule.MaxAge).UnixMilli())
		if err != nil {
			return err
		} else if ok {
			to = min(to, found.Offset)
		}
	}
	if marker, _ := topic.deletion(); marker != nil { // position has checked the error
		if err := q.Inherit(ctx, *marker); err != nil {
			return err
		}
	}
	switch err := q.Start(ctx, to, topic.joinedMs); {
	case errors.Is(err, ErrDeleted):
		// Clients have no error code for this, and would exit on an unexpected one.
		start.Logger.Warn("a share consumer gets no jobs, because its queue was deleted: restart it, or run "+
			"felixctl queue seek", zap.String("group", q.name), zap.String("stream", q.topic().FullName()))
		return ErrNoGroup
	case errcode.Of(err) == errcode.InvalidRequest: // retention has overtaken the search
		return ErrNoGroup
	case err == nil && topic.rule.MaxAge > 0 && !topic.found(): // for the other rules, onTopic has done it
		q.spread(ctx)
		return nil
	default:
		return err
	}
}

// position returns Earliest, or Latest if the partition starts at its end or by the age of its records.
func (t *topicStart) position(partition int32, empty bool) (ids.Offset, error) {
	if int(partition) >= len(t.infos) { // it was added during the fetch
		return 0, errOtherPartition
	}
	if _, err := t.deletion(); err != nil {
		return 0, err
	}
	if t.rule.Earliest || empty { // all start rules are the same for an empty partition
		return Earliest, nil
	}
	// The start rule is only for the partitions that the topic had when the group subscribed (KAFKA-20742).
	switch fromOldest, err := t.fromOldest(partition); {
	case fromOldest:
		return Earliest, nil
	case partition > 0:
		return Latest, cmp.Or(err, t.coordinatorErr)
	default:
		return Latest, err
	}
}

// onTopic starts the queue on all partitions of q's topic. A busy consumer may not reach another node for minutes, and
// would skip the jobs that arrive there meanwhile. A partition that is unavailable is left to Queues.Run.
func (s *ShareStart) onTopic(ctx context.Context, q Queue) *topicStart {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, t := q.s.opts.Cluster, q.topic()
	if start := s.topics[t.ID]; start != nil {
		return start
	}
	joinedMs, subscribed, err := s.Group.Subscription(ctx, t.ID)
	start := &topicStart{rule: s.Group.StartRule(ctx), joinedMs: max(joinedMs, 1), coordinatorErr: err}
	start.survey = c.survey(ctx, t, q.name)
	if s.topics == nil {
		s.topics = map[ids.TopicID]*topicStart{}
	}
	s.topics[t.ID] = start
	// A queue that is created again is newer than the subscription, and must not repeat the jobs of added partitions.
	if subscribed > 0 && !start.hasMarker() {
		start.subscribed = subscribed
	}
	// An added partition has no marker that would reject this member.
	if marker, _ := start.deletion(); marker != nil && !marker.Admits(start.joinedMs) {
		return start
	}
	eachPartition(ctx, len(t.Partitions), func(ctx context.Context, p int32) error {
		to, err := start.position(p, false)
		started := hasQueue(&start.infos[p]) && start.infos[p].Phase == queue.Started
		if byAge := to == Latest && start.rule.MaxAge > 0; started || byAge || err != nil || start.errs[p] != nil {
			return err
		}
		return c.Start(ctx, t.Shard(p), q.name, q.User, to, start.joinedMs)
	})
	return start
}
