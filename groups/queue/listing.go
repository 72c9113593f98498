package queue

import (
	"context"
	"errors"
	"time"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/replica"
)

const listingTimeout = 10 * time.Second

var (
	groupsMethod      = rpc.NewMethod[ids.ShardID, map[string]Info]("Queues.Groups", rpc.Control)
	deadLettersMethod = rpc.NewMethod[deadLetterQuery, []ids.Offset]("Queues.DeadLetters", rpc.Control)

	errUnknownShard = errcode.New(errcode.UnknownShard, "queue: no such partition")
)

type deadLetterQuery struct {
	Shard ids.ShardID
	Group string
	From  ids.Offset
	Limit int
}

// Lister lists the queues of a shard on its leader, which may be this node. The caller must authorize the request.
type Lister struct{ leader.Client }

// Serve lets every node list the queues that s hosts. hasLog and term describe the logs of this node.
func (l Lister) Serve(
	s *Service, hasLog func(ids.ShardID) bool, term func(ids.ShardID) (*replica.Term, error),
) (stop func()) {
	stopGroups := groupsMethod.Handle(l.RPC,
		func(ctx context.Context, _ ids.NodeID, shard ids.ShardID) (map[string]Info, error) {
			if err := l.checkShard(shard); err != nil {
				return nil, err
			}
			if !hasLog(shard.WithKind(ids.QueueLog)) {
				// Most shards have no queue state, and opening an empty log for each would waste memory.
				_, err := term(shard)
				return nil, err
			}
			return s.Groups(ctx, shard)
		})
	stopDeadLetters := deadLettersMethod.Handle(l.RPC,
		func(ctx context.Context, _ ids.NodeID, q deadLetterQuery) ([]ids.Offset, error) {
			if err := l.checkShard(q.Shard); err != nil {
				return nil, err
			}
			group, err := s.Queue(q.Shard, q.Group)
			if err != nil {
				return nil, err
			}
			return group.DeadLettersFrom(ctx, q.From, max(q.Limit, 0))
		})
	return func() {
		stopGroups()
		stopDeadLetters()
	}
}

// Groups is Service.Groups on the shard's leader.
func (l Lister) Groups(ctx context.Context, shard ids.ShardID) (map[string]Info, error) {
	return listOnLeader(ctx, l, groupsMethod, shard, shard)
}

// DeadLetters is Queue.DeadLettersFrom on the shard's leader.
func (l Lister) DeadLetters(
	ctx context.Context, shard ids.ShardID, group string, from ids.Offset, limit int,
) ([]ids.Offset, error) {
	return listOnLeader(ctx, l, deadLettersMethod, shard, deadLetterQuery{shard, group, from, limit})
}

func (l Lister) checkShard(shard ids.ShardID) error {
	t := l.Image().TopicByID(shard.Topic)
	if t == nil || shard.Kind != ids.RecordLog || shard.Partition < 0 || int(shard.Partition) >= len(t.Partitions) {
		return errUnknownShard
	}
	return nil
}

func listOnLeader[Req, Resp any](
	ctx context.Context, l Lister, m *rpc.Method[Req, Resp], shard ids.ShardID, req Req,
) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()
	resp, err := leader.Call(ctx, l.Client, m, shard, req)
	if errors.Is(err, rpc.ErrNoHandler) {
		err = errcode.New(errcode.NotLeader, "the shard's leader is restarting, or its native listener is disabled")
	}
	return resp, err
}
