package queue

import (
	"context"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica/projection"
)

// trimInterval is the time between two checks for jobs whose records were deleted.
const trimInterval = 5 * time.Second

// Release deletes a shard's groups that are charged to r.Owner, with their dead letters, and waits for the commit.
func (s *Service) Release(ctx context.Context, shard ids.ShardID, r *budget.Release) error {
	owned := func(g *group) bool { return g != nil && r.Selects(g.m.topic.Tenant, g.user) }
	list := func(m *machine) (names []string) {
		for name, g := range m.groups {
			if owned(g) {
				names = append(names, name)
			}
		}
		return names
	}
	visit := func(m *machine, tx *projection.Tx, name string) {
		g, inUse := m.groups[name], ""
		switch {
		case !owned(g):
			return
		case g.inFlight() > 0 || tx.Now().Sub(g.usedAt) < s.opts.MaxWait+s.opts.Visibility:
			// A worker's next poll would create the group again, and repeat every job in the stream.
			inUse = "has jobs in flight or was polled recently"
		}
		if r.Approve(m.topic.FullName()+"/"+name, inUse) {
			g.delete()
		}
	}
	return projection.Sweep(ctx, s.shards, shard.WithKind(ids.QueueLog), list, visit)
}

// Run periodically finishes the jobs whose records were deleted, until ctx is done. They would otherwise count against
// the in-flight limit and Options.Memory until the shard's next request. It also
// discards the dead letters of such records if their account is almost full.
func (s *Service) Run(ctx context.Context) {
	await.Every(ctx, trimInterval, func() { s.shards.EachLoaded((*machine).trim) })
}

// trimJobs finishes the jobs below the log start offset.
func (m *machine) trimJobs() {
	start := m.bounds().Start
	if start <= m.trimmed {
		return
	}
	m.trimmed = start
	for _, g := range m.groups {
		for _, j := range g.jobs {
			if j.offset < start {
				g.finish(j)
				m.s.metrics.skipped.Inc()
				m.split()
			}
		}
	}
}

func (m *machine) trim(*projection.Tx) {
	m.trimJobs()
	for _, g := range m.groups {
		// A dead letter without its record is only a notice of the failure, which is kept while there is memory for it.
		if len(g.dead) > 0 && m.accountOf(g.user).Low() {
			before := len(g.dead)
			g.discardRange(0, m.trimmed)
			m.s.metrics.evicted.Add(float64(before - len(g.dead)))
		}
	}
}
