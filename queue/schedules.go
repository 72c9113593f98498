package queue

import (
	"context"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/replica/projection"
)

// The state log of partition 0 also stores the topic's named schedules. They belong to no group.

// Schedules returns the service for named schedules, or nil if Options.Schedules has no Stream.
func (s *Service) Schedules() *schedule.Service { return s.schedules }

// scheduleHost implements schedule.Host.
type scheduleHost struct{ s *Service }

func (h scheduleHost) Do(shard ids.ShardID, request func(*schedule.Table) error) error {
	return h.s.shards.Do(shard.WithKind(ids.QueueLog), func(m *machine, _ *projection.Tx) error {
		return request(m.schedules)
	})
}

func (h scheduleHost) LoadAndDo(ctx context.Context, shard ids.ShardID, request func(*schedule.Table) error) error {
	rt, err := h.s.shards.Runtime(shard.WithKind(ids.QueueLog))
	if err != nil {
		return err
	}
	return rt.LoadAndDo(ctx, func(m *machine, _ *projection.Tx) error { return request(m.schedules) })
}

func (h scheduleHost) EachLoaded(visit func(*schedule.Table)) {
	h.s.shards.EachLoaded(func(m *machine, _ *projection.Tx) {
		if m.schedules != nil {
			visit(m.schedules)
		}
	})
}

// ReleaseSchedules deletes a shard's schedules that are charged to r.Owner, and waits for the commit.
func (s *Service) ReleaseSchedules(ctx context.Context, shard ids.ShardID, r *budget.Release) error {
	if shard.Partition != 0 || s.schedules == nil {
		return nil
	}
	return projection.Sweep(ctx, s.shards, shard.WithKind(ids.QueueLog),
		func(m *machine) []string { return m.schedules.Owned(r) },
		func(m *machine, _ *projection.Tx, name string) { m.schedules.Release(name, r) })
}
