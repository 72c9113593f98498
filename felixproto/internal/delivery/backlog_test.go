package delivery

import (
	"bytes"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// A delayed hub offers far more batches at once than the queue holds.
func TestQueueOverflowIsReadFromLog(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const n, size = 5000, 8
		f := newFixture(t, true, 512)
		f.startLive()
		f.publish(n, size)
		f.expectEvents(0, n, size)
		f.expectDropped(0)
	})
}

func TestBacklogIsDroppedAfterTheStallWindow(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const size = 2 * clientWindow
		f := newFixture(t, true, 1)
		f.startLive()
		f.publish(1, size)
		time.Sleep(time.Second) // the write fills the client's window
		f.publish(2, size)      // record 1 is queued, and record 2 starts the backlog
		time.Sleep(subscriberStall.Window - time.Millisecond)
		synctest.Wait()
		f.expectDropped(0)
		time.Sleep(time.Millisecond)
		synctest.Wait()
		f.expectDropped(1)
	})
}

// The client stalls during catch-up and loses its backlog. Its queue then overflows again before it has finished the
// page it stalled on. The dropped records must stay dropped, and later records must arrive exactly once.
func TestFallingBehindTwice(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		const size = 2 * clientWindow
		f := newFixture(t, true, 1)
		s := f.sub
		f.startLive()
		f.publish(1, size)
		f.waitFor("record 0 is being written", s.w.reservation.Transferring.Load)
		f.publish(3, size) // record 1 is queued
		f.waitFor("the queue overflows", func() bool { return s.state == CatchingUp && s.backlog.end == 4 })
		f.expectEvents(0, 2, size)
		f.waitFor("record 2 is being written", func() bool {
			return s.backlog.start == 3 && s.w.reservation.Transferring.Load()
		})
		f.waitFor("record 3 is dropped", func() bool { return s.state == Stalled })
		f.publish(1, size)
		f.waitFor("record 4 is queued", func() bool { return len(s.queue.frames) == 1 })

		// Read enough to trigger a window update (a quarter of the window), but too little to complete the write.
		prefix := make([]byte, clientWindow*3/8)
		_, err := io.ReadFull(f.events, prefix)
		must(t, err)
		f.waitFor("the write makes progress", func() bool { return !s.isStalledLocked() })
		f.publish(1, size)
		f.waitFor("the queue overflows again", func() bool { return s.state == CatchingUp && s.backlog.end == 6 })

		f.events = io.MultiReader(bytes.NewReader(prefix), f.events)
		f.expectEvents(2, 3, size)
		f.expectEvents(4, 6, size)
		f.expectDropped(1)
	})
}
