package felixproto

import (
	"bytes"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// subscription is the only one there is.
func (r *testServer) onlySubscription() *subscription {
	r.t.Helper()
	var all []*subscription
	for _, c := range r.server.connList() {
		all = append(all, c.subscriptionList()...)
	}
	if len(all) != 1 {
		r.t.Fatalf("%d subscriptions, want 1", len(all))
	}
	return all[0]
}

// TestFallingBehindTwice: a reader that cannot be told of drops stalls while it is given the log, is dropped for, and falls behind once more
// before it has taken the page that it stalled at. What was dropped stays dropped, and what follows comes once.
func TestFallingBehindTwice(t *testing.T) {
	const size = 2 << 20 // twice the client's window
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	s := c.openAs("t1", "admin", defaultFlags, defaultFeatures&^wire.FeatureSubscriptionLagged)
	s.send(&wire.Subscribe{StreamScope: wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}, QueueCapacity: wire.Some(uint32(1))})
	events := c.eventStream(expect[*wire.Subscribed](s).SubscriptionID)
	sub := r.onlySubscription()
	is := func(ok func() bool) {
		t.Helper()
		eventually(t, func() bool {
			sub.mu.Lock()
			defer sub.mu.Unlock()
			return ok()
		})
	}
	publisher := r.connect()
	publishRecords(publisher, "demo", 0, 4, size) // one is being written, one is queued
	is(func() bool { return sub.behind && sub.passed == 4 })
	missed := sub.missed
	for i := range missed {
		if ev := events.next(); ev.Offset != uint64(i) {
			t.Fatalf("event %d, want %d", ev.Offset, i)
		}
	}
	is(func() bool { return sub.missed == missed+1 && sub.blocked.Load() })
	is(func() bool {
		sub.looks = stallLooks // so long nothing was taken
		return !sub.behind
	})
	publishRecords(publisher, "demo", 4, 1, size)
	is(func() bool { return len(sub.queue) == 1 })
	_ = events.q.SetReadDeadline(time.Now().Add(time.Minute))
	part := make([]byte, size*3/16) // more than a quarter of the window, which moves it, and too little to end the write
	_, err := io.ReadFull(events.q, part)
	must(t, err)
	is(func() bool { return sub.moved.Load() != sub.seen })
	publishRecords(publisher, "demo", 5, 1, size)
	is(func() bool { return sub.behind && sub.passed == 6 })

	h, payload, err := wire.ReadFrame(io.MultiReader(bytes.NewReader(part), events.q), nil, wire.DefaultMaxFrameBytes)
	must(t, err)
	b, err := wire.ParseEventBatch(h.Flags, payload)
	must(t, err)
	got := []ids.Offset{ids.Offset(b.BaseOffset)}
	for range 2 {
		got = append(got, ids.Offset(events.next().Offset))
	}
	if got[0] != missed || got[1] != 4 || got[2] != 5 {
		t.Errorf("got %d, want %d, 4 and 5", got, missed)
	}
	if dropped := metricValue(t, r, "felix_sub_queue_dropped_total"); dropped != float64(3-missed) {
		t.Errorf("%v records were dropped", dropped)
	}
}

// TestCompactedToNothing: where compaction has left nothing of a log up to its end, readers go on behind that instead of looking for ever.
func TestReadersSkipFullyCompactedLog(t *testing.T) {
	const n = 10
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 1, true)
	c := r.connect()
	publishRecords(c, "demo", 0, n, 10) // without keys: such records do not survive compaction
	compacting := *topic
	compacting.Overrides = map[string]string{"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
	r.meta.change(func(b *cluster.Builder) { must(t, b.PutTopic(&compacting)) })
	shard, err := r.broker.Shard(topic, 0)
	must(t, err)
	eventually(t, func() bool {
		r.broker.MaintainOnce(t.Context())
		return shard.Available(0, 1) == 0
	})
	empty := shard.Bounds()
	s := c.open("admin")
	s.send(&wire.StreamRead{StreamScope: wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}, RequestID: 1})
	if page := expect[*wire.StreamRecords](s); page.NextOffset != n || len(page.Records) != 0 {
		t.Errorf("%d records, and the next is %d", len(page.Records), page.NextOffset)
	}
	resp, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest}})
	if resp.LiveOffset != wire.Some(uint64(0)) {
		t.Errorf("live from %+v, although there is no event", resp.LiveOffset)
	}
	sub := r.onlySubscription()
	eventually(t, func() bool {
		sub.mu.Lock()
		defer sub.mu.Unlock()
		return sub.hub != nil && !sub.writing
	})
	s.publishAs(&wire.BinaryPublish{RequestID: 1, Ack: wire.AckPerBatch, Stream: []byte("demo"), Key: []byte("k")}, "x")
	if a := s.ack(); a.Failed {
		t.Fatalf("%+v", a)
	}
	if ev := events.next(); ev.Offset != n || string(ev.Payload) != "x" {
		t.Errorf("event %d %q", ev.Offset, ev.Payload)
	}
	if live := r.server.liveOffset(shard, empty); live != 0 {
		t.Errorf("with a record behind what is gone: live from %d", live)
	}
}

// TestClosedBeforeItsHub: a subscription that was closed while it read the log leaves no hub behind.
func TestClosedBeforeItsHub(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	publishRecords(c, "demo", 0, 1, 10)
	_, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	live := r.onlySubscription()
	events.q.CancelRead(0)
	eventually(t, func() bool { return len(live.conn.subscriptionList()) == 0 })
	late := &subscription{
		s: live.s, conn: live.conn, owner: live.owner, topic: live.topic, shard: live.shard, shardID: live.shardID, out: live.out, tenant: live.tenant,
		closed: true,
	}
	late.run()
	r.server.hubs.mu.Lock()
	defer r.server.hubs.mu.Unlock()
	if n := len(r.server.hubs.byShard); n != 0 {
		t.Errorf("%d hubs are left", n)
	}
}

// held is what answers hold that the clients of a server have not taken.
func (r *testServer) pendingResponseBytes() (n int) {
	for _, c := range r.server.connList() {
		c.mu.Lock()
		for st := range c.openStreams {
			st.mu.Lock()
			n += len(st.pending) + st.writingBytes
			st.mu.Unlock()
		}
		c.mu.Unlock()
	}
	return n
}

// TestAnswersNobodyTakes: answers that stand hold no more than the memory that there is for large frames, and one who takes his gets them
// beside them.
func TestUnreadResponsesStayWithinBudget(t *testing.T) {
	const streams, size = 20, 1 << 20
	r := newTestServer(t, testOptions{server: func(o *Options) { o.MemoryBudget = 32 << 20 }}) // 8 MiB for frames
	r.server.frameMemory.interval = 10 * time.Millisecond
	r.createStream("demo", 1, true)
	c := r.connect()
	publishRecords(c, "demo", 0, 4, size)
	read := &wire.StreamRead{StreamScope: wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}, RequestID: 1}
	peak := 0
	for range streams {
		c.open("admin").send(read)
		peak = max(peak, r.pendingResponseBytes())
	}
	healthy := r.connect().open("admin")
	for range 3 {
		healthy.send(read)
		if page := expect[*wire.StreamRecords](healthy); len(page.Records) == 0 || page.NextOffset != uint64(len(page.Records)) {
			t.Errorf("%d records, the next is %d", len(page.Records), page.NextOffset)
		}
		peak = max(peak, r.pendingResponseBytes())
	}
	if limit := int(r.server.frameMemory.limit) + 6*size; peak > limit { // one may always go on
		t.Errorf("%d bytes of answers were held, want at most %d", peak, limit)
	}
	must(t, c.q.CloseWithError(0, ""))
	eventually(t, func() bool { return r.server.frameMemory.inUse() == 0 })
}

// oneWay puts something between new clients and the server that loses what the server sends from the moment on that lose is set.
func (r *testServer) startLossyProxy() (dropResponses *atomic.Bool) {
	r.t.Helper()
	dropResponses = new(atomic.Bool)
	front, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(r.t, err)
	back, err := net.DialUDP("udp4", nil, r.addr)
	must(r.t, err)
	var client atomic.Pointer[net.UDPAddr]
	var both sync.WaitGroup
	both.Go(func() {
		for b := make([]byte, 1<<16); ; {
			n, from, err := front.ReadFromUDP(b)
			if err != nil {
				return
			}
			client.Store(from)
			_, _ = back.Write(b[:n])
		}
	})
	both.Go(func() {
		for b := make([]byte, 1<<16); ; {
			n, err := back.Read(b)
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err == nil && !dropResponses.Load() {
				_, _ = front.WriteToUDP(b[:n], client.Load())
			}
		}
	})
	r.t.Cleanup(func() {
		_, _ = front.Close(), back.Close()
		both.Wait()
	})
	r.addr, _ = front.LocalAddr().(*net.UDPAddr)
	return dropResponses
}

// TestAnswersNobodyConfirms: small answers are bounded too where the client's windows would take them and nothing of them arrives.
func TestResponseBufferIsLimitedUnderPacketLoss(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 30, true) // of which the answer is many times longer than the question
	dropResponses := r.startLossyProxy()
	s := r.connect().open("admin")
	dropResponses.Store(true)
	go func() {
		ask := wire.AppendMessage(nil, &wire.ShardOwners{Kind: wire.KindStream, TenantID: "t1", Namespace: "default", Name: "demo", RequestID: 1})
		for { // until the connection is closed: it may stand still before
			if _, err := s.q.Write(ask); err != nil {
				return
			}
		}
	}()
	eventually(t, func() bool { return r.pendingResponseBytes() >= maxPendingBytes })
	if n := r.pendingResponseBytes(); n > maxPendingBytes+smallResponseBytes {
		t.Errorf("%d bytes are held", n)
	}
	must(t, s.c.q.CloseWithError(0, ""))
	eventually(t, func() bool { return r.pendingResponseBytes() == 0 })
}

// TestAnswerBehindItsRequest: the memory of a large request is given back before that of its answer is taken, which has to wait for older
// frames of its connection otherwise: for its own request, for ever.
func TestLargeRequestWithLargeResponseDoesNotDeadlock(t *testing.T) {
	const size = 1 << 20
	r := newTestServer(t, testOptions{server: func(o *Options) { o.MemoryBudget = 32 << 20 }}) // 2 MiB of a connection's large frames
	r.createStream("demo", 1, true)
	at := wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}
	entity := bytes.Repeat([]byte("e"), smallFrameBytes-100) // which base64 makes a large frame
	s := r.connect().open("admin")
	s.send(&wire.Commit{StreamScope: at, EntityKey: entity, Event: []byte("x"), Changes: []wire.Change{{Op: wire.ChangePut, Key: "k", Value: make([]byte, size)}}})
	expect[*wire.CommitOK](s)
	s.send(&wire.StateGet{StreamScope: at, EntityKey: entity, Key: "k"})
	if v := expect[*wire.StateValue](s); len(v.Value) != size {
		t.Errorf("a value of %d bytes, want %d", len(v.Value), size)
	}
}

// TestSmallAnswersWaitForNothing: with all memory for large frames in use, small values are answered, and so is who has read everything.
func TestSmallResponsesBypassMemoryPool(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	at := wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}
	s := r.connect().open("admin")
	s.send(&wire.Commit{StreamScope: at, EntityKey: []byte("e"), Event: []byte("x"), Changes: []wire.Change{{Op: wire.ChangePut, Key: "k", Value: []byte("v")}}})
	expect[*wire.CommitOK](s)
	all := r.server.frameMemory.begin("t2", 0, func() {})
	defer all.end()
	all.whole.Store(true)
	all.hold(r.server.frameMemory.limit)
	s.send(&wire.StateGet{StreamScope: at, EntityKey: []byte("e"), Key: "k"})
	if v := expect[*wire.StateValue](s); string(v.Value) != "v" {
		t.Errorf("the value is %q", v.Value)
	}
	s.send(&wire.StreamRead{StreamScope: at, From: 1})
	if page := expect[*wire.StreamRecords](s); len(page.Records) != 0 || page.NextOffset != 1 {
		t.Errorf("at the end: %+v", page)
	}
}

// TestCloseBesideAnswers: when the server is closed, a page that its client is taking is written to its end, and a request that waits for
// memory is refused.
func TestCloseDuringLargeResponses(t *testing.T) {
	const n, size = 4, 1 << 20
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	publishRecords(c, "demo", 0, n, size)
	read := &wire.StreamRead{StreamScope: wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}, RequestID: 1}
	taking, waiting := c.open("admin"), c.open("admin")
	taking.send(read)
	eventually(t, func() bool { return r.pendingResponseBytes() > 0 })
	memory := r.server.frameMemory
	all := memory.begin("t2", 0, func() {})
	defer all.end()
	all.whole.Store(true)
	all.hold(memory.limit)
	waiting.send(read)
	eventually(t, func() bool {
		memory.mu.Lock()
		defer memory.mu.Unlock()
		return memory.waitsLocked()
	})
	closed := make(chan error, 1)
	go func() { closed <- r.server.Close(t.Context()) }()
	if e := expect[*wire.Error](waiting); e.Code != "draining" {
		t.Errorf("who waits is told %+v", e)
	}
	if page := expect[*wire.StreamRecords](taking); page.NextOffset == 0 || uint64(len(page.Records)) != page.NextOffset {
		t.Errorf("%d records, the next is %d", len(page.Records), page.NextOffset)
	}
	must(t, <-closed)
}
