package server

import (
	"context"
	"slices"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
)

func (n *Node) scheduleOptions() schedule.Options {
	return schedule.Options{
		Stream: n.scheduleStream, Leaders: n.remoteSchedules(), Place: placeTick,
		Image: n.broker.Image, CheckAuthor: n.auth.access.CheckScheduleAuthor,
		Memory: n.memory.Share(budget.Queues), Logger: n.rootLogger, Registerer: n.registry, Now: n.clock.Now,
	}
}

func (n *Node) remoteSchedules() schedule.Remote {
	return schedule.Remote{Client: n.queueLister().Client}
}

func placeTick(t *metadata.Topic, key []byte) int32 {
	return broker.PlaceByKey(t, key).Partition(len(t.Partitions))
}

// queueWarnings describes the queues and the schedules that need attention.
func (n *Node) queueWarnings(ctx context.Context) []string {
	return slices.Concat(n.services.localQueues.Warnings(ctx), n.services.queues.Schedules().Warnings())
}

// scheduleStream implements schedule.Stream.
type scheduleStream struct {
	*broker.Shard
	n *Node
}

func (n *Node) scheduleStream(t *metadata.Topic, partition int32) (schedule.Stream, error) {
	shard, err := n.broker.Shard(t, partition)
	if err != nil {
		return nil, err
	}
	return scheduleStream{shard, n}, nil
}

// HasStateLog implements schedule.Stream.
func (s scheduleStream) HasStateLog() bool {
	return s.n.broker.Files().HasLog(s.ID().WithKind(ids.QueueLog))
}

// OffsetSince implements schedule.Stream.
func (s scheduleStream) OffsetSince(ctx context.Context, unixMs int64) (ids.Offset, error) {
	end := s.Bounds().HighWatermark
	found, ok, err := s.OffsetForTime(ctx, unixMs)
	if !ok {
		return end, err
	}
	return found.Offset, err
}

// CheckSchemas implements schedule.Stream.
func (s scheduleStream) CheckSchemas(key, value []byte, headers []recordbatch.RecordHeader) error {
	return s.n.broker.Schemas().Check(s.Topic(), broker.NewRecord{Key: key, Value: value, Headers: headers})
}

// Publish implements schedule.Stream.
func (s scheduleStream) Publish(
	ctx context.Context, principal string, batch []byte, payloadBytes int,
) (_ ids.Offset, timestampMs int64, _ error) {
	caller := &broker.Caller{Tenant: s.Topic().Tenant, Principal: principal, Source: broker.SourceSchedule}
	offset, timestampMs, _, err := s.n.services.router.PublishLocally(ctx, caller, s.Shard, batch, payloadBytes,
		route.PublishRules{RequireInSync: true})
	return offset, timestampMs, err
}
