package felixproto

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
)

func TestPublishAndSubscribe(t *testing.T) {
	for _, durable := range []bool{true, false} {
		t.Run(map[bool]string{true: "durable", false: "ephemeral"}[durable], func(t *testing.T) {
			r := newTestServer(t, testOptions{})
			r.createStream("demo", 1, durable)
			c := r.connect()
			sub, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
			if sub.StartOffset.Set != durable || sub.LiveOffset.Set != durable {
				t.Errorf("got %+v, want offsets present = %v", sub, durable)
			}
			p := c.open("admin")
			p.publish(7, "demo", "a", "bc")
			ack := p.ack()
			if ack.RequestID != 7 || ack.Failed || ack.Offset.Set != durable || ack.Offset.Value != 0 {
				t.Errorf("ack %+v", ack)
			}
			p.publishAs(&wire.BinaryPublish{Stream: []byte("demo")}, "unacked")
			if got := events.payloads(3); !slices.Equal(got, []string{"a", "bc", "unacked"}) {
				t.Errorf("events %q", got)
			}
			p.publish(8, "demo", "last")
			if ack := p.ack(); ack.RequestID != 8 || durable && ack.Offset.Value != 3 {
				t.Errorf("ack %+v", ack)
			}
			ev := events.next()
			if string(ev.Payload) != "last" || durable && ev.Offset != 3 {
				t.Errorf("event %+v", ev)
			}
		})
	}
}

func TestIdempotentProducer(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	s := c.open("admin")
	s.send(&wire.ProducerInit{RequestID: 1}) // upstream clients name no stream
	id := expect[*wire.ProducerInitOK](s).ProducerID
	send := func(request, sequence uint64, payload string) {
		s.publishAs(&wire.BinaryPublish{
			RequestID: request, Idempotent: true, ProducerID: id, Sequence: sequence, Stream: []byte("demo"),
		}, payload)
	}
	send(2, 0, "first")
	if ok := expect[*wire.PublishOK](s); ok.Offset != wire.Some(uint64(0)) {
		t.Errorf("first %+v", ok)
	}
	send(3, 0, "first")
	if ok := expect[*wire.PublishOK](s); ok.Offset != wire.Some(uint64(0)) {
		t.Errorf("retry: %+v", ok)
	}
	send(4, 0, "other")
	if no := expect[*wire.PublishRefused](s); no.Reason != wire.RefusedSequenceReused {
		t.Errorf("reused %+v", no)
	}
	send(5, 2, "gap")
	if no := expect[*wire.PublishRefused](s); no.Reason != wire.RefusedSequenceGap || no.Expected != 1 {
		t.Errorf("gap %+v", no)
	}
	b, err := r.broker.Shard(r.meta.Image().Topic("t1", "default", "demo"), 0)
	must(t, err)
	if end := b.Bounds().End; end != ids.Offset(1) {
		t.Errorf("log end %d after one batch", end)
	}
}

// A rejected publish must not be queued, so that a retry stores it once. The test needs a larger publish window,
// because the default pauses reading before the limit is reached.
func TestPublishRejectedAtUnackedLimit(t *testing.T) {
	const more = 6
	r := newTestServer(t, testOptions{
		sync: log.SyncOnCommit, pauseSync: true, server: func(o *Options) { o.publishWindow = 2 * maxUnacked },
	})
	r.createStream("demo", 1, true)
	c := r.connect()
	s := c.open("admin")
	for i := range maxUnacked {
		s.publish(uint64(i), "demo", paddedPayload(i, 10))
	}
	testutil.Eventually(t, "the unacked limit is reached",
		func() bool { st := r.publishingStream(); return st != nil && st.pub.tooManyUnacked() })
	for i := maxUnacked; i < maxUnacked+more; i++ {
		s.publish(uint64(i), "demo", paddedPayload(i, 10))
	}
	// This response proves that the server has read all earlier requests.
	s.send(&wire.Topology{})
	expect[*wire.TopologyView](s)
	r.syncer.Start()
	for i := range maxUnacked {
		if a := s.ack(); a.Failed || a.RequestID != uint64(i) || a.Offset != wire.Some(uint64(i)) {
			t.Fatalf("ack %d: %+v", i, a)
		}
	}
	for i := maxUnacked; i < maxUnacked+more; i++ {
		a := s.ack()
		full := a.Code == wire.CodeOverloaded && a.Retry == wire.RetryAfter && a.Reason == wire.ReasonPublishQueueFull
		if !a.Failed || a.RequestID != uint64(i) || !full {
			t.Fatalf("ack %d: %+v", i, a)
		}
	}
	if got := metricValue(t, r, "felix_tenant_publish_queue_full_total", "t1", "refused"); got != more {
		t.Errorf("counted %v rejections, want %d", got, more)
	}
	for i := maxUnacked; i < maxUnacked+more; i++ {
		s.publish(uint64(i), "demo", paddedPayload(i, 10))
		if a := s.ack(); a.Failed || a.Offset != wire.Some(uint64(i)) {
			t.Fatalf("retry of publish %d: %+v", i, a)
		}
	}
	_, events := c.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest},
	})
	for i, got := range events.payloads(maxUnacked + more) {
		if got != paddedPayload(i, 10) {
			t.Fatalf("record %d is %q", i, got)
		}
	}
}

func TestRejectedFireAndForgetPublishIsCounted(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	s := r.connect().open("reader")
	s.publishAs(&wire.BinaryPublish{Stream: []byte("demo")}, "forbidden")
	s.publishAs(&wire.BinaryPublish{Stream: []byte("none")}, "nowhere")
	s.send(&wire.Topology{})
	expect[*wire.TopologyView](s)
	if got := metricValue(t, r, "felix_quic_publishes_dropped_total"); got != 2 {
		t.Errorf("%v publishes counted as dropped", got)
	}
}

func TestConcurrentPublishersHaveOneOrder(t *testing.T) {
	const publishers, each, subscribers = 8, 200, 4
	r := newTestServer(t, testOptions{server: func(o *Options) { o.QueueCapacity = 4096 }})
	r.createStream("demo", 1, true)
	c := r.connect()
	var live []*eventReader
	for range subscribers {
		_, e := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
		live = append(live, e)
	}
	var wg sync.WaitGroup
	for p := range publishers {
		conn := r.connect()
		wg.Go(func() {
			s := conn.open("admin")
			for i := range each {
				s.publish(uint64(i), "demo", fmt.Sprintf("%d/%d", p, i))
			}
			for range each {
				s.ack()
			}
		})
	}
	wg.Wait()
	_, replay := c.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest},
	})
	want := replay.payloads(publishers * each)
	last := map[string]int{}
	for _, w := range want {
		p, i, _ := strings.Cut(w, "/")
		n := 0
		_, err := fmt.Sscan(i, &n)
		must(t, err)
		if n != last[p] {
			t.Fatalf("publisher %s: %d, want %d", p, n, last[p])
		}
		last[p]++
	}
	for i, e := range live {
		for at, got := range e.payloads(publishers * each) {
			if got != want[at] {
				t.Fatalf("subscriber %d got %q at %d, want %q", i, got, at, want[at])
			}
		}
	}
}

func TestOversizedBatchFromRepeatedKeyIsRejected(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	s := c.open("admin")
	s.publish(1, "demo", "x")
	s.ack()
	conn := r.server.connList()[0]
	conn.mu.Lock()
	var st *stream
	for open := range conn.openStreams {
		st = open
	}
	conn.mu.Unlock()
	ref, err := st.pub.buildBatch(&publishRequest{
		key: make([]byte, 1<<16-1), payloads: wire.MakePayloads(make([][]byte, 1000)...),
	})
	if err == nil {
		t.Errorf("built a batch of %d bytes, want an error", len(ref.Bytes()))
	}
}

// One publisher's records stay in order, and a batch gets one ack and contiguous offsets.
func TestPublishOrderIsPreserved(t *testing.T) {
	testutil.SlowWithRace(t)
	r := newTestServer(t, testOptions{server: func(o *Options) { o.QueueCapacity = 1 << 20 }})
	r.createStream("demo", 1, true)
	c := r.connect()
	_, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	const n = 10000
	done := make(chan struct{})
	go func() {
		defer close(done)
		publishRecords(r.connect(), "demo", 0, n, 20)
	}()
	for i := range n {
		if ev := events.next(); ev.Offset != uint64(i) || string(ev.Payload) != paddedPayload(i, 20) {
			t.Fatalf("event %d %q, want %d", ev.Offset, ev.Payload, i)
		}
	}
	<-done
	batch := make([]string, 64)
	for i := range batch {
		batch[i] = numberedPayload(i)
	}
	s := c.open("admin")
	s.publish(1, "demo", batch...)
	if a := s.ack(); a.Offset != wire.Some(uint64(n)) {
		t.Errorf("batch: %+v", a)
	}
	for i := range batch {
		if ev := events.next(); ev.Offset != uint64(n+i) || string(ev.Payload) != numberedPayload(i) {
			t.Fatalf("event %d %q", ev.Offset, ev.Payload)
		}
	}
}

func TestPublishOverQuotaIsRejected(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		r := newTestServer(t, testOptions{broker: func(o *broker.Options) {
			o.Quotas = broker.PublishQuotas{Default: broker.PublishRate{Messages: 1}, Burst: 10 * time.Second}
		}})
		r.createStream("demo", 1, true)
		s := r.connect().open("admin")
		const n = 50
		for i := range n {
			s.publish(uint64(i), "demo", "x")
		}
		refused := 0
		for i := range n {
			a := s.ack()
			if a.RequestID != uint64(i) {
				t.Fatalf("ack %d: %+v", i, a)
			}
			if a.Failed {
				refused++
				if a.Code != wire.CodeOverloaded || a.Retry != wire.RetryAfter || a.Reason != wire.ReasonTenantQuota ||
					a.RetryAfterMillis == 0 {
					t.Errorf("unexpected rejection %+v", a)
				}
			}
		}
		if refused == 0 || refused == n {
			t.Errorf("%d of %d publishes rejected, want some but not all", refused, n)
		}
	})
}

func TestUnknownProducerIsRejected(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	s := r.connect().open("admin")
	s.send(&wire.PublishIdempotent{
		StreamScope: scope("demo"), RequestID: 1, Sequence: 7, Payloads: wire.MakePayloads([]byte("x")),
	})
	if no := expect[*wire.PublishRefused](s); no.Reason != wire.RefusedUnknownProducer {
		t.Errorf("got %+v", no)
	}
}

func TestBatchSizeIncludesRepeatedKey(t *testing.T) {
	r := publishRequest{key: make([]byte, 32<<10), payloads: wire.MakePayloads(make([][]byte, 120)...)}
	if n := r.maxBatchBytes(); n < 120*32<<10 {
		t.Errorf("120 records with a key of 32 KiB count as %d bytes", n)
	}
}

// Over TCP, the acks of pipelined publishes are held back so that they share a write.
func TestBlockedPublishDoesNotHoldBackEarlierAck(t *testing.T) {
	r := newTestServer(t, testOptions{sync: log.SyncOnCommit, pauseSync: true, server: func(o *Options) {
		o.connBytes, o.EnqueueTimeout, o.AckTimeout = 1, time.Hour, time.Hour
	}})
	r.createStream("demo", 1, true)
	var frames []byte
	for id, name := range []string{"missing", "demo", "demo", "demo"} { // the third waits for the second's sync
		var err error
		frames, err = wire.AppendBinaryPublish(frames, &wire.BinaryPublish{
			RequestID: uint64(id), Ack: wire.AckPerBatch, TenantID: []byte("t1"), Namespace: []byte("default"),
			Stream: []byte(name), Payloads: wire.MakePayloads([]byte("value")),
		})
		must(t, err)
	}
	s := r.connect().open("admin")
	s.write(frames)
	if a := s.ack(); a.Code != wire.CodeNotFound {
		t.Errorf("first ack: %+v", a)
	}
	r.syncer.Start()
	for range 3 {
		if a := s.ack(); a.Failed {
			t.Errorf("got %+v", a)
		}
	}
}
