package queue

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

const remoteTimeout = 10 * time.Second

var (
	groupsMethod        = rpc.NewMethod[ids.ShardID, map[string]Info]("Queues.Groups", rpc.Control)
	deadLettersMethod   = rpc.NewMethod[deadLetterQuery, []DeadLetter]("Queues.DeadLetters", rpc.Control)
	describeMethod      = rpc.NewMethod[queueRef, Info]("Queues.Describe", rpc.Control)
	seekMethod          = rpc.NewMethod[queueSeek, ids.Offset]("Queues.Seek", rpc.Control)
	deleteMethod        = rpc.NewMethod[queueRef, struct{}]("Queues.Delete", rpc.Control)
	extendMethod        = rpc.NewMethod[queueSeek, struct{}]("Queues.Extend", rpc.Control)
	reserveMethod       = rpc.NewMethod[Reservation, struct{}]("Queues.Reserve", rpc.Control)
	unreserveMethod     = rpc.NewMethod[queueRef, struct{}]("Queues.Unreserve", rpc.Control)
	createIfEmptyMethod = rpc.NewMethod[queueSeek, struct{}]("Queues.CreateIfEmpty", rpc.Control)
	publishMethod       = rpc.NewMethod[Copy, struct{}]("Queues.Publish", rpc.Forwarding)

	errNotSource      = errcode.New(errcode.NotReady, "the leader of the dead-letter topic has different metadata")
	errNotCoordinator = errcode.New(errcode.NotCoordinator, "queue: the sender is not a group coordinator")
	errNotTopicLeader = errcode.New(errcode.NotReady, "queue: the sender leads no partition of the topic")
	errNotEmpty       = errcode.New(errcode.InvalidRequest, "queue: the partition has records")
	errUnknownShard   = errcode.New(errcode.UnknownShard, "queue: no such partition")
)

type deadLetterQuery struct {
	Shard ids.ShardID
	Group string
	From  ids.Offset
	Limit int
}

type queueRef struct {
	Shard ids.ShardID
	Group string
}

type queueSeek struct {
	Shard       ids.ShardID
	Group, User string
	To          ids.Offset
	JoinedMs    int64 // see Queue.Start
}

// Remote reaches the queues of a shard on its leader, which may be this node. The caller must authorize the request.
type Remote struct{ leader.Client }

// Serve lets every node reach the queues that s hosts. hasLog and term describe the logs of this node.
func (l Remote) Serve(
	s *Service, hasLog func(ids.ShardID) bool, term func(ids.ShardID) (*replica.Term, error),
) (stop func()) {
	h := remoteHandler{l, s, hasLog, term}
	stops := []func(){
		groupsMethod.Handle(l.RPC, h.groups), deadLettersMethod.Handle(l.RPC, h.deadLetters),
		describeMethod.Handle(l.RPC, h.describe), seekMethod.Handle(l.RPC, h.seek), deleteMethod.Handle(l.RPC, h.delete),
		extendMethod.Handle(l.RPC, h.extend), lockWorkerMethod.Handle(l.RPC, h.lockWorker),
		followMethod.Handle(l.RPC, h.follow), readPageMethod.Handle(l.RPC, h.readPage),
		applyPageMethod.Handle(l.RPC, h.applyPage), reserveMethod.Handle(l.RPC, h.reserve),
		createIfEmptyMethod.Handle(l.RPC, h.createIfEmpty), unreserveMethod.Handle(l.RPC, h.unreserve),
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

type remoteHandler struct {
	remote Remote
	s      *Service
	hasLog func(ids.ShardID) bool
	term   func(ids.ShardID) (*replica.Term, error)
}

// hasState reports whether a shard has a state log. Most have none, and opening an empty one would waste memory.
func (h remoteHandler) hasState(shard ids.ShardID) (bool, error) {
	if err := h.remote.checkShard(shard); err != nil {
		return false, err
	}
	// Only a serving leader is sure to have the log if it exists, so check that first.
	_, err := h.term(shard)
	return err == nil && h.hasLog(shard.WithKind(ids.QueueLog)), err
}

func (h remoteHandler) queue(shard ids.ShardID, group string) (Queue, error) {
	if err := h.remote.checkShard(shard); err != nil {
		return Queue{}, err
	}
	return h.s.Queue(shard, group)
}

func (h remoteHandler) groups(ctx context.Context, _ ids.NodeID, shard ids.ShardID) (map[string]Info, error) {
	if ok, err := h.hasState(shard); !ok {
		return nil, err
	}
	return h.s.Groups(ctx, shard)
}

func (h remoteHandler) deadLetters(ctx context.Context, _ ids.NodeID, r deadLetterQuery) ([]DeadLetter, error) {
	q, err := h.queue(r.Shard, r.Group)
	if err != nil {
		return nil, err
	}
	return q.DeadLetters(ctx, r.From, max(r.Limit, 0))
}

func (h remoteHandler) describe(ctx context.Context, _ ids.NodeID, r queueRef) (Info, error) {
	if ok, err := h.hasState(r.Shard); !ok {
		return Info{Position: ids.NoOffset, EmptyShard: h.isEmpty(r.Shard)}, err
	}
	q, err := h.queue(r.Shard, r.Group)
	if err != nil {
		return Info{}, err
	}
	info, err := q.Describe(ctx)
	info.EmptyShard = h.isEmpty(r.Shard)
	return info, err
}

func (h remoteHandler) isEmpty(shard ids.ShardID) bool {
	term, err := h.term(shard)
	return err == nil && term.Bounds().Start == term.Bounds().End
}

func (h remoteHandler) lockWorker(_ context.Context, from ids.NodeID, r WorkerLockRequest) (workerLockResponse, error) {
	return workerLockResponse{Refused: !h.s.workerLocks.handle(from, r, h.s.opts.Now())}, nil
}

// isCoordinator reports whether a node leads a shard of the groups topic. That excludes a broker that has no business
// with groups, and the delayed call of a failed coordinator, which could reset a queue that has members again.
func (h remoteHandler) isCoordinator(id ids.NodeID) bool {
	return h.leadsPartition(id, h.remote.Image().TopicByID(metadata.GroupsTopicID))
}

// leadsPartition reports whether a node leads a partition of t, which may be nil.
func (h remoteHandler) leadsPartition(id ids.NodeID, t *metadata.Topic) bool {
	return t != nil && slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool {
		node, ok := h.remote.Image().Node(p.Leader)
		return ok && node.ID == id
	})
}

func (h remoteHandler) seek(ctx context.Context, from ids.NodeID, r queueSeek) (position ids.Offset, _ error) {
	if !h.isCoordinator(from) {
		return 0, errNotCoordinator
	}
	q, err := h.queue(r.Shard, r.Group)
	if err != nil {
		return 0, err
	}
	q.User, q.ReadsKafkaGroup = r.User, true // as Kafka's request requires
	err = q.commit(ctx, func(m *machine) (err error) {
		// Kafka's tools resolve "latest" to the high watermark, but a queue ends at the oldest open transaction.
		if b := m.stream.Term().Bounds(); r.To <= b.HighWatermark {
			r.To = min(r.To, b.LastStable)
		}
		// As in Kafka, the offset of one partition does not decide where a share consumer starts on the others.
		position, _, err = q.seek(m, r.To, false, false)
		return err
	})
	return position, err
}

func (h remoteHandler) extend(ctx context.Context, from ids.NodeID, r queueSeek) (none struct{}, _ error) {
	if t := h.remote.Image().TopicByID(r.Shard.Topic); !h.leadsPartition(from, t) || t.Internal {
		return none, errNotTopicLeader
	}
	q, err := h.queue(r.Shard, r.Group)
	if err == nil {
		q.User = r.User
		err = q.Start(ctx, r.To, r.JoinedMs)
	}
	if errors.Is(err, ErrDeleted) { // a repeated call could not create the group either
		err = nil
	}
	return none, err
}

func (h remoteHandler) reserve(ctx context.Context, _ ids.NodeID, r Reservation) (none struct{}, _ error) {
	q, err := h.queue(r.Shard, r.Group)
	if err != nil {
		return none, err
	}
	return none, q.reserve(ctx, r)
}

func (h remoteHandler) unreserve(ctx context.Context, from ids.NodeID, r queueRef) (none struct{}, _ error) {
	if !h.leadsPartition(from, h.remote.Image().TopicByID(r.Shard.Topic)) {
		return none, errNotTopicLeader
	}
	q, err := h.queue(r.Shard, r.Group)
	if err != nil {
		return none, err
	}
	return none, q.commit(ctx, func(m *machine) error {
		// A request may have started the group since the caller's check. Without its cancellation, a job would run.
		if g := m.groups[q.name]; g != nil && g.coverage.Phase == Reserved && g.cancelled.Len() == 0 {
			g.delete()
		}
		return nil
	})
}

func (h remoteHandler) createIfEmpty(ctx context.Context, _ ids.NodeID, r queueSeek) (none struct{}, _ error) {
	q, err := h.queue(r.Shard, r.Group)
	if err != nil {
		return none, err
	}
	q.User = r.User
	return none, q.commit(ctx, func(m *machine) error {
		// Any node may call this, so it must not remove the marker of a group that has jobs to repeat. Without a marker,
		// the group gets the records that have arrived since the caller's check.
		b := m.stream.Term().Bounds()
		if _, retired := m.deletions[q.name]; retired && b.Start < b.End {
			return errNotEmpty
		}
		_, _, err := q.seek(m, Earliest, true, true)
		return err
	})
}

func (h remoteHandler) delete(ctx context.Context, from ids.NodeID, r queueRef) (none struct{}, _ error) {
	if !h.isCoordinator(from) {
		return none, errNotCoordinator
	}
	// A shard without queues needs the marker too, because a worker's poll would create the group there.
	q, err := h.queue(r.Shard, r.Group)
	if err == nil {
		_, err = q.retire(ctx, true)
	}
	return none, err
}

// Describe is Queue.Describe on the shard's leader. If the group does not exist, only Position is valid.
func (l Remote) Describe(ctx context.Context, shard ids.ShardID, group string) (Info, error) {
	return callLeader(ctx, l, describeMethod, shard, queueRef{shard, group})
}

// Seek is Queue.Seek on the shard's leader. A new group is charged to user. An offset between the last stable offset
// and the high watermark moves the group to the last stable offset.
func (l Remote) Seek(ctx context.Context, shard ids.ShardID, group, user string, to ids.Offset) (ids.Offset, error) {
	return callLeader(ctx, l, seekMethod, shard, queueSeek{Shard: shard, Group: group, User: user, To: to})
}

// Start is Queue.Start on the shard's leader, but succeeds for a group that stays deleted. This node must lead a
// partition of the topic.
func (l Remote) Start(ctx context.Context, shard ids.ShardID, group, user string, to ids.Offset, joinedMs int64) error {
	_, err := callLeader(ctx, l, extendMethod, shard, queueSeek{shard, group, user, to, joinedMs})
	return err
}

// Reserve creates a group that is not Started, unless the shard has the group or its marker. It can also set FromOldest
// for such a group. It requires metadata version 4.
func (l Remote) Reserve(ctx context.Context, r Reservation) error {
	_, err := callLeader(ctx, l, reserveMethod, r.Shard, r)
	return err
}

// Unreserve deletes a group that is Reserved and has no cancellation. This node must lead a partition of the topic. It
// requires metadata version 4.
func (l Remote) Unreserve(ctx context.Context, shard ids.ShardID, group string) error {
	_, err := callLeader(ctx, l, unreserveMethod, shard, queueRef{shard, group})
	return err
}

// CreateIfEmpty creates a group at the oldest record, unless it exists. It removes a marker only from an empty shard.
func (l Remote) CreateIfEmpty(ctx context.Context, shard ids.ShardID, group, user string) error {
	_, err := callLeader(ctx, l, createIfEmptyMethod, shard, queueSeek{Shard: shard, Group: group, User: user})
	return err
}

// Delete is Queue.Retire on the shard's leader. The share group of that name must be empty.
func (l Remote) Delete(ctx context.Context, shard ids.ShardID, group string) error {
	_, err := callLeader(ctx, l, deleteMethod, shard, queueRef{shard, group})
	return err
}

// Groups is Service.Groups on the shard's leader.
func (l Remote) Groups(ctx context.Context, shard ids.ShardID) (map[string]Info, error) {
	return callLeader(ctx, l, groupsMethod, shard, shard)
}

// DeadLetters is Queue.DeadLetters on the shard's leader.
func (l Remote) DeadLetters(
	ctx context.Context, shard ids.ShardID, group string, from ids.Offset, limit int,
) ([]DeadLetter, error) {
	return callLeader(ctx, l, deadLettersMethod, shard, deadLetterQuery{shard, group, from, limit})
}

func (l Remote) checkShard(shard ids.ShardID) error {
	t := l.Image().TopicByID(shard.Topic)
	if t == nil || shard.Kind != ids.RecordLog || shard.Partition < 0 || int(shard.Partition) >= len(t.Partitions) {
		return errUnknownShard
	}
	return nil
}

func callLeader[Req, Resp any](
	ctx context.Context, l Remote, m *rpc.Method[Req, Resp], shard ids.ShardID, req Req,
) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
	defer cancel()
	resp, err := leader.Call(ctx, l.Client, m, shard, req)
	if errors.Is(err, rpc.ErrNoHandler) {
		err = errcode.New(errcode.NotLeader, "the shard's leader is restarting")
	}
	return resp, err
}

// Publish implements Options.Publish.
func (l Remote) Publish(ctx context.Context, c Copy) error {
	_, err := callLeader(ctx, l, publishMethod, c.Target, c)
	return err
}

// ServeCopies lets every node call Publish for the shards that this node leads. write must wait for the commit.
func (l Remote) ServeCopies(
	s *Service, write func(ctx context.Context, t *metadata.Topic, partition int32, batch []byte) error,
) (stop func()) {
	return publishMethod.Handle(l.RPC, func(ctx context.Context, from ids.NodeID, c Copy) (none struct{}, _ error) {
		image := l.Image()
		target, err := authorizeCopy(image, from, &c)
		if err != nil {
			return none, err
		}
		ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
		defer cancel()
		if err := s.checkReceiver(ctx, image, &c); err != nil {
			return none, err
		}
		return none, write(ctx, target, c.Target.Partition, c.Batch)
	})
}

var errReceiverDeleted = errcode.New(errcode.InvalidRequest, "its SQS queue was deleted: create that again")

// checkReceiver rejects the dead letters of an SQS queue while the SQS queue on their target is deleted. Their source
// discards them, and the target would skip them when it is created again.
func (s *Service) checkReceiver(ctx context.Context, image *metadata.Image, c *Copy) error {
	if !metadata.QueueConfig(image, image.TopicByID(c.Source.Topic), c.Group).IsSQS() {
		return nil
	}
	q, err := s.Queue(c.Target, c.Group)
	if err == nil {
		err = q.CheckNotDeleted(ctx)
	}
	if errors.Is(err, ErrDeleted) {
		return errReceiverDeleted
	}
	return err
}

// authorizeCopy returns the topic to write to. There is no client's credential, so a node may write only to the
// dead-letter topic of a queue that it leads.
func authorizeCopy(image *metadata.Image, from ids.NodeID, c *Copy) (*metadata.Topic, error) {
	source, partition := image.TopicByID(c.Source.Topic), c.Source.Partition
	if source == nil || partition < 0 || int(partition) >= len(source.Partitions) {
		return nil, errNotSource
	}
	if node, ok := image.Node(source.Partitions[partition].Leader); !ok || node.ID != from {
		return nil, errNotSource
	}
	target, err := metadata.DeadLetterTargetOf(image, source, c.Group)
	if err != nil || target.Topic == nil || targetShard(target.Topic, c.Source) != c.Target {
		return nil, errNotSource
	}
	return target.Topic, nil
}
