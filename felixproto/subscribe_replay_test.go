package felixproto

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// TestReplayJoinsLive checks that the switch from replay to live delivery has no gap or duplicate during concurrent
// publishing.
func TestReplayJoinsLive(t *testing.T) {
	// Make the queue large enough that it cannot overflow.
	r := newTestServer(t, testOptions{server: func(o *Options) { o.QueueCapacity = 4096 }})
	r.createStream("demo", 1, true)
	c := r.connect()
	const before, during, size = 100, 3000, 10
	publishRecords(c, "demo", 0, before, size)
	stop := make(chan struct{})
	go func() {
		defer close(stop)
		publishRecords(c, "demo", before, during, size)
	}()
	sub, events := c.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartOffset, Offset: 40},
	})
	if sub.StartOffset.Value != 40 || sub.LiveOffset.Value < before {
		t.Errorf("subscribed %+v", sub)
	}
	for want := 40; want < before+during; want++ {
		ev := events.next()
		if ev.Offset != uint64(want) || string(ev.Payload) != paddedPayload(want, size) {
			t.Fatalf("event %d %q, want %d", ev.Offset, ev.Payload, want)
		}
	}
	<-stop
}

// TestSlowReplay checks that a slow subscriber receives its whole replay within a memory limit while publishing
// continues.
func TestSlowReplay(t *testing.T) {
	testutil.SlowWithRace(t)
	const before, during, size = 2000, 2000, 2000
	r := newTestServer(t, testOptions{server: func(o *Options) { o.QueueCapacity = 4 }})
	r.createStream("demo", 1, true)
	c := r.connect()
	publishRecords(c, "demo", 0, before, size)
	sub, events := c.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest},
	})
	if sub.LiveOffset != wire.Some(uint64(before)) {
		t.Errorf("live offset = %+v", sub.LiveOffset)
	}
	// The replay exceeds the client's receive window, so it is blocked during these publishes.
	publishRecords(r.connect(), "demo", before, during, size)
	stats := r.server.delivery.Stats()
	held := stats.QueueBytes + stats.ReplayBytes
	if held > maxReplayMemory {
		t.Errorf("replay holds %d bytes, want at most %d", held, maxReplayMemory)
	}
	for i := range before {
		if ev := events.next(); ev.Offset != uint64(i) || string(ev.Payload) != paddedPayload(i, size) {
			t.Fatalf("event %d has offset %d", i, ev.Offset)
		}
	}
}

// maxReplayMemory allows for one replayed page and a few frames.
const maxReplayMemory = 4 << 20

// Records published during a replay are also read from the log, at the subscriber's pace.
func TestReplayLongerThanQueueLosesNothing(t *testing.T) {
	testutil.SlowWithRace(t)
	const before, during, size = 2000, 2000, 2000
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	publishRecords(c, "demo", 0, before, size)
	_, events := c.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest},
	})
	publishRecords(r.connect(), "demo", before, during, size)
	for i := range before + during {
		if ev := events.next(); ev.Offset != uint64(i) {
			t.Fatalf("event %d, want %d", ev.Offset, i)
		}
	}
}

func TestCancelledReplayIsCleanedUp(t *testing.T) {
	testutil.SlowWithRace(t)
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	publishRecords(c, "demo", 0, 2000, 2000)
	_, events := c.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest},
	})
	events.next()
	events.q.CancelRead(0)
	testutil.Eventually(t, "the subscription and hub are removed", func() bool {
		return len(r.server.connList()[0].subscriptionList()) == 0 && r.server.delivery.Stats().Hubs == 0
	})
}

// Stalled replays must not starve a healthy subscriber, and must receive every record when they resume.
func TestStalledReplaysStayWithinBudget(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		const n, size, connections, each = 4, 1 << 20, 4, 4 // the stream windows fit in the connection window
		r := newTestServer(t, testOptions{server: func(o *Options) { o.memoryBytes = 32 << 20 }})
		r.createStream("demo", 1, true)
		publishRecords(r.connect(), "demo", 0, n, size)
		var stalled []*eventReader
		for range connections {
			c := r.connect()
			for range each {
				_, e := c.subscribe("admin", &wire.Subscribe{
					StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest},
				})
				stalled = append(stalled, e)
			}
		}
		limit := r.server.opts.memoryBytes / 4
		var peak atomic.Int64
		stop := make(chan struct{})
		watched := make(chan struct{})
		go func() {
			defer close(watched)
			for {
				peak.Store(max(peak.Load(), r.server.delivery.Stats().ReplayBytes))
				select {
				case <-stop:
					return
				case <-time.After(time.Millisecond):
				}
			}
		}()
		testutil.Eventually(t, "a replay reserves memory", func() bool { return peak.Load() > 0 })
		all := func(e *eventReader) {
			t.Helper()
			for i := range n {
				if ev := e.next(); ev.Offset != uint64(i) || string(ev.Payload) != paddedPayload(i, size) {
					t.Fatalf("event %d of %d bytes, want %d", ev.Offset, len(ev.Payload), i)
				}
			}
		}
		_, healthy := r.connect().subscribe("admin",
			&wire.Subscribe{StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest}})
		all(healthy)
		for _, e := range stalled {
			all(e)
		}
		close(stop)
		<-watched
		// A pooled buffer can be twice the size that was reserved for it.
		if got := peak.Load(); got > 2*limit {
			t.Errorf("up to %d bytes were held, want at most %d", got, 2*limit)
		}
		testutil.Eventually(t, "replay memory is released", func() bool { return r.server.delivery.Stats().ReplayBytes == 0 })
	})
}
