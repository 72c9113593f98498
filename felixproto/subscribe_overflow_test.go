package felixproto

import (
	"errors"
	"io"
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// One log page of small publishes holds many more batches than a subscriber's queue.
func TestFastSubscriberSurvivesBurst(t *testing.T) {
	testutil.SlowWithRace(t)
	const n, pipelineDepth = 20_000, 64
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	_, events := r.connect().subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	s := r.connect().open("admin")
	acked, done := make(chan struct{}, pipelineDepth), make(chan struct{})
	go func() {
		defer close(done)
		for range n {
			s.ack()
			<-acked
		}
	}()
	go func() {
		for i := range n {
			acked <- struct{}{}
			s.publish(uint64(i), "demo", paddedPayload(i, 8))
		}
	}()
	for i := range n {
		if ev := events.next(); ev.Offset != uint64(i) || string(ev.Payload) != paddedPayload(i, 8) {
			t.Fatalf("event %d %q, want %d", ev.Offset, ev.Payload, i)
		}
	}
	<-done
	if got := metricValue(t, r, "felix_sub_queue_dropped_total"); got != 0 {
		t.Errorf("%v records were dropped", got)
	}
}

func TestStalledSubscriberGetsResumeOffset(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		r := newTestServer(t, testOptions{server: func(o *Options) { o.QueueCapacity = 4096 }})
		r.createStream("demo", 1, true)
		slow, fast := r.connect(), r.connect()
		sub, stalled := slow.subscribe("admin", &wire.Subscribe{
			StreamScope: scope("demo"), QueueCapacity: wire.Some(uint32(8)),
		})
		if sub.QueueCapacity != wire.Some(uint32(8)) {
			t.Errorf("granted %+v", sub.QueueCapacity)
		}
		_, events := fast.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
		const n, size = 1000, 4 << 10 // four times the client's stream window
		done := make(chan struct{})
		go func() {
			defer close(done)
			publishRecords(r.connect(), "demo", 0, n, size)
		}()
		for i := range n {
			if ev := events.next(); ev.Offset != uint64(i) || string(ev.Payload) != paddedPayload(i, size) {
				t.Fatalf("fast subscriber got offset %d, want %d", ev.Offset, i)
			}
		}
		<-done
		// The lag notice must follow the queued events even though nothing more is published.
		testutil.Eventually(t, "records are dropped",
			func() bool { return metricValue(t, r, "felix_sub_queue_dropped_total") > 0 })
		next := uint64(0)
		for {
			b, m, err := stalled.batch()
			must(t, err)
			if m != nil {
				lag, ok := m.(*wire.SubscriptionLagged)
				if !ok || lag.ResumeFrom != next || lag.SubscriptionID != sub.SubscriptionID {
					t.Fatalf("got %T %+v after %d", m, m, next)
				}
				break
			}
			for ev := range b.All() {
				if ev.Offset != next {
					t.Fatalf("stalled subscriber got offset %d, want %d", ev.Offset, next)
				}
				next++
			}
		}
		if _, _, err := stalled.batch(); !errors.Is(err, io.EOF) {
			t.Errorf("read after the lag notice: %v, want EOF", err)
		}
		if next == 0 || next >= n {
			t.Fatalf("stalled subscriber received %d of %d events", next, n)
		}
		_, again := slow.subscribe("admin", &wire.Subscribe{
			StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartOffset, Offset: next},
		})
		for i := next; i < n; i++ {
			if ev := again.next(); ev.Offset != i {
				t.Fatalf("resumed at %d, want %d", ev.Offset, i)
			}
		}
		if got := metricValue(t, r, "felix_sub_queue_dropped_total"); got == 0 {
			t.Error("no drop was counted")
		}
	})
}

// Large batches reach the queue's byte limit before its batch limit.
func TestQueueByteLimit(t *testing.T) {
	testutil.SlowWithRace(t)
	const n, size, maxBytes = 300, 32 << 10, 1 << 20
	r := newTestServer(t, testOptions{server: func(o *Options) { o.QueueBytes = maxBytes }})
	r.createStream("eph", 1, false) // ephemeral streams drop immediately
	_, events := r.connect().subscribe("admin", &wire.Subscribe{StreamScope: scope("eph")})
	sub := r.server.connList()[0].subscriptionList()[0]
	publishRecords(r.connect(), "eph", 0, n, size)
	dropped := waitForFanout(t, r, n)
	if dropped == 0 {
		t.Errorf("all %d batches were queued, %d bytes of them", n, n*size)
	}
	if queued := sub.Status().QueuedBytes; queued > maxBytes || sub.Capacity < n {
		t.Errorf("%d bytes queued with a capacity of %d batches", queued, sub.Capacity)
	}
	if got := events.payloads(n - dropped); got[0] != paddedPayload(0, size) {
		t.Errorf("the first event is %.20q", got[0])
	}
}

// waitForFanout waits until n records have been enqueued or dropped for the only subscriber, and returns the number
// dropped.
func waitForFanout(t *testing.T, r *testServer, n int) (dropped int) {
	t.Helper()
	testutil.Eventually(t, "all records are enqueued or dropped", func() bool {
		queued := int(metricValue(t, r, "felix_sub_queue_enqueued_total"))
		dropped = int(metricValue(t, r, "felix_sub_queue_dropped_total"))
		return queued+dropped == n
	})
	return dropped
}

func TestEphemeralStreamDropsSilently(t *testing.T) {
	testutil.SlowWithRace(t)
	r := newTestServer(t, testOptions{})
	r.createStream("eph", 1, false)
	c := r.connect()
	_, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("eph"), QueueCapacity: wire.Some(uint32(4))})
	const n, size = 1000, 4 << 10
	publishRecords(r.connect(), "eph", 0, n, size)
	dropped := waitForFanout(t, r, n)
	if dropped == 0 {
		t.Fatal("nothing was dropped")
	}
	for range n - dropped {
		events.next()
	}
	publishRecords(r.connect(), "eph", n, 1, 8)
	if ev := events.next(); string(ev.Payload) != paddedPayload(n, 8) {
		t.Errorf("first event after the drops is %q", ev.Payload[:8])
	}
}

// Without FeatureSubscriptionLagged the subscription continues, and the offset gaps equal the number of dropped
// records.
func TestStalledSubscriberWithoutLagNotice(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		r := newTestServer(t, testOptions{})
		r.createStream("demo", 1, true)
		c := r.connect()
		s := c.openAs("t1", "admin", defaultFlags, defaultFeatures&^wire.FeatureSubscriptionLagged)
		s.send(&wire.Subscribe{StreamScope: scope("demo"), QueueCapacity: wire.Some(uint32(4))})
		events := c.eventStream(expect[*wire.Subscribed](s).SubscriptionID)
		const n, size = 1000, 4 << 10
		publishRecords(r.connect(), "demo", 0, n, size)
		dropped := waitForFanout(t, r, n)
		if dropped == 0 {
			t.Fatal("nothing was dropped")
		}
		jumps, next := 0, uint64(0)
		for range n - dropped {
			ev := events.next()
			jumps += int(ev.Offset - next)
			next = ev.Offset + 1
		}
		publishRecords(r.connect(), "demo", n, 1, 8)
		b, m, err := events.batch()
		must(t, err)
		if m != nil {
			t.Fatalf("got %T", m)
		}
		for ev := range b.All() {
			jumps += int(ev.Offset - next)
		}
		if jumps != dropped || b.SkippedBefore != 0 {
			t.Errorf("offsets jumped by %d (%d of them announced), %d were dropped", jumps, b.SkippedBefore, dropped)
		}
	})
}

func TestBlockedSubscriptionDoesNotBlockConnection(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		r := newTestServer(t, testOptions{server: func(o *Options) { o.QueueCapacity = 4096 }})
		r.createStream("demo", 1, true)
		c := r.connect()
		_, blocked := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo"), QueueCapacity: wire.Some(uint32(4))})
		_, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
		const n, size = 600, 4 << 10
		done := make(chan struct{})
		go func() {
			defer close(done)
			publishRecords(r.connect(), "demo", 0, n, size)
		}()
		for i := range n {
			if ev := events.next(); ev.Offset != uint64(i) {
				t.Fatalf("the other subscription got offset %d, want %d", ev.Offset, i)
			}
		}
		<-done
		testutil.Eventually(t, "records are dropped",
			func() bool { return metricValue(t, r, "felix_sub_queue_dropped_total") > 0 })
		lagged := false
		for !lagged {
			_, m, err := blocked.batch()
			must(t, err)
			_, lagged = m.(*wire.SubscriptionLagged)
		}
	})
}
