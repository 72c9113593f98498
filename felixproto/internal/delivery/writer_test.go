package delivery

import (
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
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

// Every second offset holds no event, and so do the last two.
func TestGapsAreAnnouncedOnlyAfterTheEventsBeforeThem(t *testing.T) {
	testutil.SlowWithRace(t)
	const size = 700
	n := 2 * clientWindow / size
	publish := func(f *fixture) {
		f.shard.hasEvent = func(offset int) bool { return offset%2 == 0 && offset < 2*n }
		f.publish(2*n+1, size)
	}
	for name, run := range map[string]func(*fixture){
		"queue overflow": func(f *fixture) {
			f.startLive()
			publish(f)
		},
		"revoked replay": func(f *fixture) {
			publish(f)
			f.sub.Start()
			f.revokeMemory()
		},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			f := newFixture(t, true, 1)
			f.sub.Progress, f.sub.w.progress, f.sub.w.flags = true, true, wire.FlagOffsets|wire.FlagSkipped
			run(f)
			for events, next := 0, uint64(0); events < n || next < uint64(2*n+1); {
				h, payload, err := wire.ReadFrame(f.events, nil, wire.DefaultMaxFrameBytes)
				must(t, err)
				b, err := wire.ParseEventBatch(h.Flags, payload)
				must(t, err)
				from, want := b.BaseOffset-b.SkippedBefore, uint64(2*events)
				switch {
				case b.Count() == 0 && (from <= want && want < b.BaseOffset && events < n || from > want+1):
					t.Fatalf("the gap from %d to %d is announced before event %d", from, b.BaseOffset, want)
				case b.Count() == 0:
					next = b.BaseOffset
				case b.Count() != 1 || b.BaseOffset != want:
					t.Fatalf("got %d events from %d, want event %d", b.Count(), b.BaseOffset, want)
				default:
					events++
				}
			}
		})
	}
}
