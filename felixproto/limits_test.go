package felixproto

import (
	"crypto/tls"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/log"
)

// only is the server's one stream that has publishes under way.
func (r *testServer) publishingStream() *stream {
	for _, conn := range r.server.connList() {
		conn.mu.Lock()
		defer conn.mu.Unlock()
		for st := range conn.openStreams {
			st.mu.Lock()
			found := st.inFlight > 0
			st.mu.Unlock()
			if found {
				return st
			}
		}
	}
	return nil
}

// TestReadingStops is S-35: a transport stream with so many publishes waiting is read no further, and others of its connection are.
func TestReadingPausesAtInFlightLimit(t *testing.T) {
	const more = 100
	r := newTestServer(t, testOptions{sync: log.SyncOnCommit, pauseSync: true})
	r.createStream("demo", 1, true)
	r.createStream("other", 1, false)
	c := r.connect()
	s := c.openAs("t1", "admin", defaultFlags, defaultFeatures&^wire.FeaturePublishPipeline)
	for i := range maxInFlight + more {
		s.publish(uint64(i), "demo", "x")
	}
	waiting := func() int {
		st := r.publishingStream()
		if st == nil {
			return 0
		}
		st.mu.Lock()
		defer st.mu.Unlock()
		return st.inFlight
	}
	eventually(t, func() bool { return waiting() == maxInFlight })
	next := c.open("admin")
	for i := range 20 {
		next.publish(uint64(i), "other", "x")
		if a := next.ack(); a.Failed {
			t.Fatalf("beside a stream that is not read: %+v", a)
		}
	}
	if n := waiting(); n != maxInFlight {
		t.Errorf("%d publishes under way, want %d", n, maxInFlight)
	}
	r.syncer.Start()
	seen := map[uint64]bool{}
	for range maxInFlight + more {
		a := s.ack()
		if a.Failed || seen[a.RequestID] || a.Offset != wire.Some(a.RequestID) {
			t.Fatalf("answer %+v, the request had one: %v", a, seen[a.RequestID])
		}
		seen[a.RequestID] = true
	}
}

// TestAnswersOwed is S-36, and row 74 of the security rules: with so many answers owed the next publish is refused with nothing queued, and
// sent again it is stored once. The default window, and reading that stops at so many publishes under way, end before that: it takes a
// larger window.
func TestPublishRejectedAtUnackedLimit(t *testing.T) {
	const more = 6
	r := newTestServer(t, testOptions{sync: log.SyncOnCommit, pauseSync: true, server: func(o *Options) { o.Window = 2 * maxUnacked }})
	r.createStream("demo", 1, true)
	c := r.connect()
	s := c.open("admin")
	for i := range maxUnacked {
		s.publish(uint64(i), "demo", paddedPayload(i, 10))
	}
	eventually(t, func() bool { st := r.publishingStream(); return st != nil && st.tooManyUnacked() })
	for i := maxUnacked; i < maxUnacked+more; i++ {
		s.publish(uint64(i), "demo", paddedPayload(i, 10))
	}
	// All of them have been read when a later request is answered.
	s.send(&wire.Topology{})
	expect[*wire.TopologyView](s)
	r.syncer.Start()
	for i := range maxUnacked {
		if a := s.ack(); a.Failed || a.RequestID != uint64(i) || a.Offset != wire.Some(uint64(i)) {
			t.Fatalf("answer %d: %+v", i, a)
		}
	}
	for i := maxUnacked; i < maxUnacked+more; i++ {
		a := s.ack()
		full := a.Code == wire.CodeOverloaded && a.Retry == wire.RetryAfter && a.Reason == wire.ReasonPublishQueueFull
		if !a.Failed || a.RequestID != uint64(i) || !full {
			t.Fatalf("answer %d: %+v", i, a)
		}
	}
	if got := metricValue(t, r, "felix_tenant_publish_queue_full_total", "t1", "refused"); got != more {
		t.Errorf("%v refusals are counted, want %d", got, more)
	}
	for i := maxUnacked; i < maxUnacked+more; i++ {
		s.publish(uint64(i), "demo", paddedPayload(i, 10))
		if a := s.ack(); a.Failed || a.Offset != wire.Some(uint64(i)) {
			t.Fatalf("sent again, %d: %+v", i, a)
		}
	}
	_, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest}})
	for i, got := range events.payloads(maxUnacked + more) {
		if got != paddedPayload(i, 10) {
			t.Fatalf("record %d is %q", i, got)
		}
	}
}

// TestBytesUnderWay is the byte budget of an identity on a connection (streams rules, 5.5 and 5.9): with it used up a publish that is
// answered when it is queued is refused at once, one that is answered after the write waits for room, and one without an answer is shed.
func TestInFlightByteLimit(t *testing.T) {
	const size = 10_000
	setup := func(t *testing.T, wait time.Duration) (r *testServer, onCommit, plain *testStream) {
		r = newTestServer(t, testOptions{sync: log.SyncOnCommit, pauseSync: true, server: func(o *Options) {
			o.AckOnCommit, o.ConnBytes, o.RoomWait = false, 3*size, wait
		}})
		r.createStream("demo", 1, true)
		c := r.connect()
		onCommit, plain = c.openAs("t1", "admin", defaultFlags, defaultFeatures|wire.FeatureAckOnCommit), c.open("admin")
		for i := range 2 {
			onCommit.publish(uint64(i), "demo", paddedPayload(i, size))
		}
		eventually(t, func() bool { st := r.publishingStream(); return st != nil && st.inFlightCount() == 2 })
		return r, onCommit, plain
	}
	full := func(t *testing.T, a wire.PublishAck) {
		t.Helper()
		if a.Code != wire.CodeOverloaded || a.Retry != wire.RetryAfter || a.Reason != wire.ReasonPublishQueueFull || a.RetryAfterMillis == 0 {
			t.Errorf("got %+v, want that there is no room", a)
		}
	}
	t.Run("refused", func(t *testing.T) {
		r, onCommit, plain := setup(t, 50*time.Millisecond)
		plain.publish(10, "demo", paddedPayload(10, size))
		full(t, plain.ack())
		plain.publishAs(&wire.BinaryPublish{Stream: []byte("demo")}, paddedPayload(11, size))
		plain.send(&wire.Topology{})
		expect[*wire.TopologyView](plain)
		onCommit.publish(2, "demo", paddedPayload(2, size)) // waits, and in vain
		eventually(t, func() bool { return metricValue(t, r, "felix_tenant_publish_queue_full_total", "t1", "refused") == 2 })
		if shed := metricValue(t, r, "felix_tenant_publish_queue_full_total", "t1", "shed"); shed != 1 {
			t.Errorf("%v publishes were shed", shed)
		}
		if dropped := metricValue(t, r, "felix_broker_ingress_dropped_total"); dropped != 1 {
			t.Errorf("%v publishes without an answer are counted as dropped", dropped)
		}
		r.syncer.Start()
		for range 2 {
			if a := onCommit.ack(); a.Failed {
				t.Errorf("got %+v", a)
			}
		}
		full(t, onCommit.ack())
		onCommit.publish(3, "demo", paddedPayload(2, size))
		if a := onCommit.ack(); a.Failed || a.Offset != wire.Some(uint64(2)) {
			t.Errorf("sent again: %+v", a)
		}
	})
	t.Run("waits", func(t *testing.T) {
		r, onCommit, _ := setup(t, time.Minute)
		onCommit.publish(2, "demo", paddedPayload(2, size))
		r.syncer.Start()
		for i := range 3 {
			if a := onCommit.ack(); a.Failed || a.Offset != wire.Some(uint64(i)) {
				t.Errorf("answer %d: %+v", i, a)
			}
		}
	})
}

// underWay is how many publishes of the stream are not done.
func (st *stream) inFlightCount() int {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.inFlight
}

// TestWaitForRoom: who waits for room while nothing is given back is told in time, however short that is.
func TestAcquirePublishBytesTimesOut(t *testing.T) {
	r := newTestServer(t, testOptions{server: func(o *Options) { o.ConnBytes = 10 }})
	r.connect().open("admin")
	c, a := r.server.connList()[0], &account{publishBytes: 10}
	for i := range 3000 {
		if c.acquirePublishBytes(a, 1, time.Duration(i%50)*time.Microsecond) {
			t.Fatal("there is no room")
		}
	}
}

// TestSlowReplay is S-53: a reader that takes history slowly gets all of it, however much is published meanwhile, and the server holds
// no more of it than it may.
func TestSlowReplay(t *testing.T) {
	const before, during, size = 2000, 2000, 2000
	r := newTestServer(t, testOptions{server: func(o *Options) { o.QueueCapacity = 4 }})
	r.createStream("demo", 1, true)
	c := r.connect()
	publishRecords(c, "demo", 0, before, size)
	sub, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest}})
	if sub.LiveOffset != wire.Some(uint64(before)) {
		t.Errorf("live from %+v", sub.LiveOffset)
	}
	// Nothing is read while as much again is published: the reader's window is less than its history.
	publishRecords(r.connect(), "demo", before, during, size)
	held := r.server.delivery.used.Load() + r.server.history.inUse()
	if held > maxReplayMemory {
		t.Errorf("%d bytes are held for a reader of history, want at most %d", held, maxReplayMemory)
	}
	for i := range before {
		if ev := events.next(); ev.Offset != uint64(i) || string(ev.Payload) != paddedPayload(i, size) {
			t.Fatalf("event %d has offset %d", i, ev.Offset)
		}
	}
}

// slowBound is a page of history and a few frames.
const maxReplayMemory = 4 << 20

// TestCommitsAreWhole is S-81 on one node: while commits are made, a reader that lists events, reads the state and lists again never meets
// an event without its state, nor a state without its event.
func TestCommitsAreAtomic(t *testing.T) {
	const commits = 300
	keys := []string{"a", "b", "c"}
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	at := wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}
	c := r.connect()
	writer := c.open("admin")
	var wg sync.WaitGroup
	done := make(chan struct{})
	for range 2 {
		s := r.connect().open("admin")
		wg.Go(func() {
			list := func(from uint64) uint64 {
				for {
					s.send(&wire.StreamRead{StreamScope: at, From: from, MaxRecords: 1000, RequestID: 1})
					page := expect[*wire.StreamRecords](s)
					if len(page.Records) == 0 {
						return from
					}
					from = page.NextOffset
				}
			}
			for seen := uint64(0); ; {
				seen = list(seen)
				latest := uint64(0)
				for _, key := range keys {
					s.send(&wire.StateGet{StreamScope: at, EntityKey: []byte("e"), Key: key, RequestID: 1})
					v := expect[*wire.StateValue](s)
					if seen > 0 && (!v.Version.Set || v.Version.Value+1 < seen) {
						t.Errorf("events up to %d were listed, and the state of %s is of %+v", seen-1, key, v.Version)
						return
					}
					if v.Version.Set && string(v.Value) != fmt.Sprint(v.Version.Value) {
						t.Errorf("version %d of %s is %q", v.Version.Value, key, v.Value)
						return
					}
					latest = max(latest, v.Version.Value)
				}
				after := list(seen)
				if seen > 0 && after <= latest {
					t.Errorf("the state is of %d, and the events end at %d", latest, after)
					return
				}
				seen = after
				select {
				case <-done:
					if seen == commits {
						return
					}
				default:
				}
			}
		})
	}
	for i := range commits {
		m := &wire.Commit{StreamScope: at, EntityKey: []byte("e"), Event: []byte("event"), RequestID: uint64(i)}
		for _, key := range keys {
			m.Changes = append(m.Changes, wire.Change{Op: wire.ChangePut, Key: key, Value: fmt.Append(nil, i)})
		}
		writer.send(m)
		if ok := expect[*wire.CommitOK](writer); ok.Offset != uint64(i) {
			t.Fatalf("commit %d at %d", i, ok.Offset)
		}
	}
	close(done)
	wg.Wait()
}

// TestFullConnection is S-63 and S-90 at full size: so many subscriptions of one identity on one connection, each of which gets what is
// published, and one more, which is refused for good and disturbs nobody.
func TestMaxSubscriptionsOnOneConnection(t *testing.T) {
	const n = 4096
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	conf := &tls.Config{RootCAs: r.roots, ServerName: "localhost", NextProtos: []string{Protocol}}
	q, err := quic.DialAddr(t.Context(), r.addr.String(), conf, &quic.Config{
		MaxIncomingUniStreams: n + 10, KeepAlivePeriod: time.Second, HandshakeIdleTimeout: time.Minute, MaxIdleTimeout: time.Minute,
		// They are read one after the other here, so the connection's window must hold what comes to all of them.
		InitialConnectionReceiveWindow: 8 << 20, MaxConnectionReceiveWindow: 8 << 20,
	})
	must(t, err)
	defer func() { _ = q.CloseWithError(0, "") }()
	c := &testConn{t: t, q: q, events: map[uint64]*eventReader{}}
	s := c.open("admin") // one stream asks for all of them
	all := make([]*eventReader, n)
	for i := range all {
		m := &wire.Subscribe{StreamScope: wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}}
		s.send(m)
		all[i] = c.eventStream(expect[*wire.Subscribed](s).SubscriptionID)
	}
	s.send(&wire.Subscribe{StreamScope: wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}})
	if e := expect[*wire.Error](s); e.Code != "limit_exceeded" || e.Retry != "fatal" {
		t.Errorf("one too many: %+v", e)
	}
	publishRecords(r.connect(), "demo", 0, 2, 100)
	for i, e := range all {
		if got := e.payloads(2); got[0] != paddedPayload(0, 100) || got[1] != paddedPayload(1, 100) {
			t.Fatalf("subscription %d got %q", i, got)
		}
	}
}
