package felixproto

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestSubscribeRedirectsToLeader(t *testing.T) {
	const other ids.BrokerID = 2
	r := newTestServer(t, testOptions{})
	r.meta.change(func(b *metadata.Builder) { b.PutNode(metadata.Node{ID: "n2", Broker: other, Live: true}) })
	r.createStream("demo", 1, true, func(topic *metadata.Topic) {
		topic.Partitions[0] = metadata.Partition{Leader: other, Epoch: 7, Replicas: []ids.BrokerID{other}}
	})
	c := r.connect()
	m := &wire.Subscribe{StreamScope: scope("demo")}
	s := c.open("admin")
	s.send(m)
	if to := expect[*wire.NotLeader](s); to.NodeID != "n2" || to.Generation != 7 {
		t.Errorf("with redirects: %+v", to)
	}
	s = c.openAs("t1", "admin", defaultFlags, defaultFeatures&^wire.FeatureRedirect)
	s.send(m)
	if e := expect[*wire.Error](s); e.Code != "not_leader" || e.Retry != "redirect" ||
		!strings.Contains(e.Message, "broker 2") {
		t.Errorf("without redirects: %+v", e)
	}
	if n := len(r.server.connList()[0].subscriptionList()); n != 0 {
		t.Errorf("%d subscriptions were opened", n)
	}
}

func TestFramesAreEncodedOnce(t *testing.T) {
	const n, subscribers = 50, 20
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	all := make([]*eventReader, subscribers)
	for i := range all {
		_, all[i] = c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	}
	publishRecords(r.connect(), "demo", 0, n, 100)
	for _, e := range all {
		for i, got := range e.payloads(n) {
			if got != paddedPayload(i, 100) {
				t.Fatalf("event %d is %.20q", i, got)
			}
		}
	}
	if got := metricValue(t, r, "felix_sub_frames_encoded_total"); got == 0 || got > n {
		t.Errorf("encoded %v frames for %d batches", got, n)
	}
}

// TestManySubscriptions sends each subscribe request on its own stream, as the Python client does.
func TestManySubscriptions(t *testing.T) {
	testutil.SlowWithRace(t)
	const n = 300
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	all := make([]*eventReader, n)
	for i := range all {
		_, all[i] = c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	}
	publishRecords(r.connect(), "demo", 0, 1, 100)
	for _, e := range all {
		if ev := e.next(); ev.Offset != 0 || string(ev.Payload) != paddedPayload(0, 100) {
			t.Fatalf("got %d %q", ev.Offset, ev.Payload)
		}
	}
}

// Timestamps are equal for live and replayed events and are sent only on request. The test also subscribes in the
// middle of a batch.
func TestEventTimestamps(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	s := c.openAs("t1", "admin", defaultFlags|wire.FlagTimestamps, allFeatures)
	s.send(&wire.Subscribe{StreamScope: scope("demo")})
	live := c.eventStream(expect[*wire.Subscribed](s).SubscriptionID)
	p := c.open("admin")
	p.publish(1, "demo", "a", "b", "c")
	p.ack()
	first := live.next()
	s.send(&wire.Subscribe{StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartOffset, Offset: 0}})
	replayed := c.eventStream(expect[*wire.Subscribed](s).SubscriptionID).next()
	if first.TimestampMicros == 0 || first.TimestampMicros != replayed.TimestampMicros ||
		first.TimestampMicros%1000 != 0 {
		t.Errorf("live timestamp %d, replayed timestamp %d", first.TimestampMicros, replayed.TimestampMicros)
	}
	_, plain := c.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartOffset, Offset: 1},
	})
	b, _, err := plain.batch()
	must(t, err)
	if b.Flags != wire.FlagSharedEventBatch|wire.FlagOffsets || b.BaseOffset != 1 || b.Count() != 2 {
		t.Errorf("plain batch: flags %v, base %d, %d events", b.Flags, b.BaseOffset, b.Count())
	}
}

func TestDeletingStreamEndsSubscriptions(t *testing.T) {
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 1, true)
	c := r.connect()
	_, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	publishRecords(c, "demo", 0, 1, 10)
	events.next()
	r.deleteStream(topic)
	if _, m, err := events.batch(); err == nil {
		t.Errorf("got %T", m)
	}
	s := c.open("admin")
	s.publish(1, "demo", "x")
	if a := s.ack(); a.Code != wire.CodeNotFound || a.Retry != wire.RetryAfter {
		t.Errorf("publish after the deletion: %+v", a)
	}
	r.meta.change(func(b *metadata.Builder) { b.DeleteNamespace("t1", "default") })
	s.publish(2, "demo", "x")
	if a := s.ack(); a.Code != wire.CodeNotFound || a.Retry != wire.RetryAfter || a.Message != "namespace not found" {
		t.Errorf("publish after deleting the namespace: %+v", a)
	}
}

// Subscribers that request timestamps join while the hub is encoding frames without them.
func TestTimestampSubscriberJoinsBusyHub(t *testing.T) {
	r := newTestServer(t, testOptions{server: func(o *Options) { o.QueueCapacity = 1 << 20 }})
	r.createStream("demo", 1, true)
	c := r.connect()
	_, plain := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	const n = 2000
	done := make(chan struct{})
	go func() {
		defer close(done)
		publishRecords(r.connect(), "demo", 0, n, 20)
	}()
	var late []*eventReader
	for i := range n {
		if ev := plain.next(); ev.Offset != uint64(i) {
			t.Fatalf("event %d, want %d", ev.Offset, i)
		}
		if i%200 == 0 {
			s := c.openAs("t1", "admin", defaultFlags|wire.FlagTimestamps, allFeatures)
			s.send(&wire.Subscribe{
				StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartOffset, Offset: uint64(i)},
			})
			late = append(late, c.eventStream(expect[*wire.Subscribed](s).SubscriptionID))
		}
	}
	<-done
	for k, e := range late {
		for i := 200 * k; i < n; i++ {
			if ev := e.next(); ev.Offset != uint64(i) || ev.TimestampMicros == 0 {
				t.Fatalf("reader %d: event %d at %d, want %d", k, ev.Offset, ev.TimestampMicros, i)
			}
		}
	}
}

func TestSubscribeBeyondClientStreamLimit(t *testing.T) {
	testutil.SlowWithRace(t)
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	s := r.connect().open("admin")
	for range 1024 { // the test client's MaxIncomingUniStreams
		s.send(&wire.Subscribe{StreamScope: scope("demo")})
		expect[*wire.Subscribed](s)
	}
	s.send(&wire.Subscribe{StreamScope: scope("demo")})
	if e := expect[*wire.Error](s); e.Code != "limit_exceeded" {
		t.Errorf("got %+v, want limit_exceeded", e)
	}
}

func TestSubscriberIsNotifiedOfStreamDeletion(t *testing.T) {
	r := newTestServer(t, testOptions{})
	for _, durable := range []bool{true, false} {
		topic, c := r.createStream("demo", 1, durable), r.connect()
		s := c.openAs("t1", "admin", defaultFlags, defaultFeatures|wire.FeatureStreamDeleted)
		s.send(&wire.Subscribe{StreamScope: scope("demo")})
		id := expect[*wire.Subscribed](s).SubscriptionID
		events := c.eventStream(id)
		r.deleteStream(topic)
		_, m, err := events.batch()
		if last, ok := m.(*wire.StreamDeleted); !ok || last.SubscriptionID != id {
			t.Errorf("durable %v: got %+v, %v, want stream_deleted", durable, m, err)
		}
	}
}

func TestHistoryTokenPrecedesTheRecordsThatItCovers(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	first, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo"), History: wire.Some("")})
	plain, plainEvents := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	publishRecords(c, "demo", 0, 2, 20)
	_, m, err := events.batch()
	if h, ok := m.(*wire.History); !ok || first.History == "" || h.Token == first.History || plain.History != "" {
		t.Fatalf("got %+v, %v after the tokens %q and %q; want a new token", m, err, first.History, plain.History)
	}
	for range 2 { // neither gets another token in this epoch
		events.next()
		plainEvents.next()
	}
}
