package queue

import (
	"context"
	goruntime "runtime"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
)

func TestFinishedJobsFreeTheirMemory(t *testing.T) {
	heapBytes := func() int64 {
		var stats goruntime.MemStats
		goruntime.GC()
		goruntime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
		const jobs = 100_000
		var retained int64
		h.ok(h.commit(ctx, func(m *machine) error {
			g, before := m.addGroup("g"), heapBytes()
			defer m.removeGroup(g)
			for o := range ids.Offset(jobs) {
				g.setState(g.ensureJob(o), ready)
				g.setDead(DeadLetter{Offset: o})
			}
			for o := range ids.Offset(jobs - 1) {
				g.removeJob(g.jobs[o])
				g.removeDead(o)
			}
			retained = heapBytes() - before
			return nil
		}))
		if retained > 512<<10 {
			h.t.Errorf("a group with one job and one dead letter retains %d bytes", retained)
		}
	})
}

func TestDeadLettersOfDeletedRecordsAreDiscardedOnlyWhenMemoryIsLow(t *testing.T) {
	memory := budget.New(1 << 20)
	run(t, Options{Memory: memory}, 3, func(ctx context.Context, h *harness) {
		h.wantPoll(upTo(3), "0/1 1/1 2/1")
		h.ok(h.DeadLetter(ctx, 0, 0, 0), h.DeadLetter(ctx, 1, 0, 0), h.DeadLetter(ctx, 2, 0, 0), h.Term().AdvanceStart(2))
		h.s.shards.EachLoaded((*machine).maintain)
		h.equal(results(h.deadOffsets(0, 100)), "[[0 1 2] <nil>]")
		rest := memory.Available()
		memory.Charge(rest)
		defer memory.Release(rest)
		h.s.shards.EachLoaded((*machine).maintain)
		h.equal(results(h.deadOffsets(0, 100)), "[[2] <nil>]")
	})
}
