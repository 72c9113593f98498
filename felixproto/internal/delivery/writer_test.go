package delivery

import (
	"testing"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// Small frames bypass the queue. They must stay in order with queued frames and within maxDirectBytes.
func TestDirectWritesAreOrderedAndLimited(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const n = 60
		sizes := []int{10, 300, 2 * maxDirectFrameBytes}
		for _, durable := range []bool{false, true} {
			f := newFixture(t, durable, 512)
			f.startLive()
			for i := range n {
				f.publish(1, sizes[i%len(sizes)])
				f.sub.mu.Lock()
				if got := f.sub.w.directBytes; got > maxDirectBytes {
					t.Errorf("%d bytes bypassed the queue, want at most %d", got, maxDirectBytes)
				}
				f.sub.mu.Unlock()
			}
			f.expectEvents(0, n, sizes...)
			testutil.Eventually(t, "the position reaches the log end", func() bool { return f.sub.Status().Position == n })
		}
	})
}
