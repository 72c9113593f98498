package action

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/queue/queuetypes"
	"github.com/felixlog/felix/queue/service"
)

var (
	errUnknownShard = errcode.New(errcode.NotReady, "its leader has different metadata")
	errUnknownKind  = errcode.New(errcode.InvalidRequest, "its leader needs a newer release for this request")
)

// Node holds the services of a broker.
type Node struct {
	Broker *broker.Broker
	Queues *service.Queues
	// CacheKeys returns an upper limit for the keys of a cache's shard, or false if that is not loaded.
	CacheKeys func(ids.ShardID) (int64, bool)
	// MaxDecodedBytes limits the decompressed size of a stored batch.
	MaxDecodedBytes int
}

type handler struct {
	Node
	counters chan struct{} // semaphore; see maxCounters
}

// Serve lets controllers inspect and change the shards that this node leads.
func (n Node) Serve(e *rpc.Endpoint) (stop func()) {
	h := handler{n, make(chan struct{}, maxCounters)}
	stopInspect, stopApply := inspectMethod.Handle(e, h.inspect), applyMethod.Handle(e, h.apply)
	return func() {
		stopInspect()
		stopApply()
	}
}

func (h handler) shard(id ids.ShardID) (*broker.Shard, error) {
	t := h.Broker.Image().TopicByID(id.Topic)
	if t == nil || id.Partition < 0 || int(id.Partition) >= len(t.Partitions) {
		return nil, errUnknownShard
	}
	return h.Broker.Shard(t, id.Partition)
}

func (h handler) inspect(ctx context.Context, _ ids.NodeID, q ShardQuery) (s ShardState, _ error) {
	shard, err := h.shard(q.Shard)
	if err != nil {
		return s, err
	}
	b := shard.Bounds()
	s.Start, s.End = b.Start, b.HighWatermark
	if q.Queue != "" {
		s.End = max(b.LastStable, b.Start)
	}
	if s.Requested, err = h.resolve(ctx, shard, &q, &s); err != nil {
		return s, err
	}
	s.Offset = min(max(s.Requested, s.Start), s.End)
	if h.Broker.Image().CacheByID(q.Shard.Topic) != nil {
		keys, loaded := h.CacheKeys(q.Shard)
		if !loaded {
			keys = int64(s.End - s.Start) // each key has a record
		}
		s.Records = apitypes.RecordCount{Count: keys, AtMost: true}
		return s, nil
	}
	tallies, err := h.tallies(ctx, shard, s.Offset)
	if err != nil {
		return s, err
	}
	countCtx, cancel := context.WithTimeout(ctx, q.CountTime)
	defer cancel()
	if q.Queue == "" {
		s.Records = h.countRecords(countCtx, shard, s.Start, s.Offset, q.CountBytes)
		for _, name := range slices.Sorted(maps.Keys(tallies)) {
			state := QueueState{Group: name, Tally: tallies[name]}
			state.Delayed = queuetypes.Unknown // the records from its cursor on were not read
			s.Queues = append(s.Queues, state)
		}
		hasQueue := slices.ContainsFunc(s.Queues, func(q QueueState) bool { return !q.Retired })
		if s.AllSearched = hasQueue; !hasQueue && q.CountBytes == 0 && q.CountTime > 0 {
			s.Delayed, s.AllSearched = h.countDelayed(countCtx, shard, s.Start, s.Offset)
		}
		s.Schedules, err = h.countSchedules(ctx, shard)
		return s, err
	}
	t, exists := tallies[q.Queue]
	if !exists || t.Retired {
		t = queuetypes.Tally{Position: ids.NoOffset, Retired: t.Retired, Cursor: s.Start}
	}
	if !exists { // a worker's poll would start it at the oldest record
		t.Unfinished = int64(s.Offset - s.Start)
	}
	delayed, complete := h.countDelayed(countCtx, shard, t.Cursor, s.Offset)
	if !complete {
		delayed = queuetypes.Unknown
	}
	t.Delayed = queuetypes.AddJobs(t.Delayed, delayed)
	s.Queues = []QueueState{{Group: q.Queue, Tally: t}}
	return s, nil
}

// tallies requires a serving shard, because only its leader is sure to have the state log if that exists.
func (h handler) tallies(
	ctx context.Context, shard *broker.Shard, end ids.Offset,
) (map[string]queuetypes.Tally, error) {
	// Most shards have no queues, and loading them would create their log.
	if !h.Broker.Files().HasLog(shard.ID().WithKind(ids.QueueLog)) {
		return map[string]queuetypes.Tally{}, nil
	}
	return h.Queues.Tallies(ctx, shard.ID(), end)
}

// countSchedules counts the schedules that have a next tick. They are in the queue state log of partition 0.
func (h handler) countSchedules(ctx context.Context, shard *broker.Shard) (int64, error) {
	if shard.ID().Partition != 0 || !h.Broker.Files().HasLog(shard.ID().WithKind(ids.QueueLog)) {
		return 0, nil
	}
	n, err := h.Queues.Schedules().Count(ctx, shard.Topic())
	return int64(n), err
}

// resolve returns the offset of a query's position, which may be outside the range in s.
func (h handler) resolve(
	ctx context.Context, shard *broker.Shard, q *ShardQuery, s *ShardState,
) (ids.Offset, error) {
	switch value := q.Position.Value; q.Position.Kind {
	case apitypes.PositionEarliest:
		return s.Start, nil
	case apitypes.PositionLatest:
		return s.End, nil
	case apitypes.PositionOffset:
		return ids.Offset(value), nil
	case apitypes.PositionTime:
		found, ok, err := shard.OffsetForTime(ctx, value)
		if !ok { // after an error, the caller must not use the end: a trim would delete everything
			return s.End, err
		}
		return min(found.Offset, s.End), err
	case positionLocal:
		return shard.Bounds().LocalStart, nil
	case positionSize:
		return sizeOffset(shard, s.Start, s.End, int(min(value, math.MaxInt-1))), nil
	case apitypes.PositionShift:
		tallies, err := h.tallies(ctx, shard, s.Start)
		// The limit prevents an overflow.
		return max(tallies[q.Queue].Position, s.Start) + min(ids.Offset(value), s.End+1), err
	default:
		return 0, errUnknownKind
	}
}

func (h handler) apply(ctx context.Context, _ ids.NodeID, c ShardChange) (none rpc.Empty, _ error) {
	shard, err := h.shard(c.Shard)
	if err != nil {
		return none, err
	}
	if c.Kind == ShardTrim {
		_, err = shard.DeleteRecords(ctx, c.Offset)
		return none, err
	}
	// The controller has authorized the request.
	q, err := h.Queues.Open(&service.Grant{Queue: c.Queue, User: c.User, ReadsKafkaGroup: c.ReadsKafkaGroup}, shard)
	if err != nil {
		return none, err
	}
	switch c.Kind {
	case QueueSeek:
		_, _, err = q.Seek(ctx, c.Offset, false)
	case QueueRetire:
		_, err = q.Retire(ctx)
	default:
		err = errUnknownKind
	}
	return none, err
}
