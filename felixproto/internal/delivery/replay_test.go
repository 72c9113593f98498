package delivery

import (
	"fmt"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestReplayResumesAfterRevocation(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, size := range []int{20, 700, 100 << 10, 2 * clientWindow} {
		memnet.Run(t, fmt.Sprintf("%d-byte records", size), func(t *testing.T) {
			n := 2 * clientWindow / size
			f := newFixture(t, true, 1)
			f.publish(n, size)
			f.sub.Start()
			f.revokeMemory()
			f.expectEvents(0, n, size)
		})
	}
}

// revokeMemory interrupts a replay that the client does not read.
func (f *fixture) revokeMemory() {
	m, res := f.sub.m, &f.sub.w.reservation
	f.waitFor("the client's window is almost full", func() bool {
		return res.Progress.Load() >= int64(clientWindow-m.opts.WriteBytes) && res.Transferring.Load()
	})
	// Acquiring the whole budget succeeds only once the subscription has released its page.
	var other budget.Reservation
	must(f.t, m.replayMemory.Acquire(f.t.Context(), &other, m.opts.ReplayMemory.Limit()))
	m.replayMemory.Release(&other)
}
