package felixproto

import (
	"context"
	"path"
	"testing"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/internal/delivery"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// Records are invisible until a quorum has them. The test commits them by shrinking the replica set.
func TestReadersStopAtHighWatermark(t *testing.T) {
	const n = 3
	r := newTestServer(t, testOptions{broker: func(o *broker.Options) { o.QuorumTimeout = time.Minute }})
	topic := r.createStream("demo", 1, true, func(topic *metadata.Topic) {
		topic.Consistency = metadata.ConsistencyQuorum
	})
	shard, err := r.broker.Shard(topic, 0)
	must(t, err)
	assign := func(epoch ids.LeaderEpoch, replicas ...ids.BrokerID) {
		next := *topic
		next.Partitions = []metadata.Partition{{Leader: testBrokerID, Epoch: epoch, Version: uint32(epoch), Replicas: replicas}}
		r.meta.change(func(b *metadata.Builder) { must(t, b.PutTopic(&next)) })
		testutil.Eventually(t, "the assignment is applied", func() bool { return shard.Bounds().Epoch == epoch })
	}
	assign(1, testBrokerID, 2) // the term continues with a follower that never responds
	c := r.connect()
	_, live := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	p := c.open("admin")
	for i := range n {
		p.publish(uint64(i), "demo", paddedPayload(i, 10))
	}
	testutil.Eventually(t, "the records are appended", func() bool { return shard.Bounds().End == n })

	at := scope("demo")
	s := c.open("admin")
	read := func(want int) {
		t.Helper()
		s.send(&wire.StreamRead{StreamScope: at, RequestID: 1})
		if page := expect[*wire.StreamRecords](s); len(page.Records) != want || page.NextOffset != uint64(want) {
			t.Errorf("read %+v, want %d records", page, want)
		}
	}
	read(0)
	s.send(&wire.Subscribe{StreamScope: at, Start: wire.Start{Kind: wire.StartOffset, Offset: 1}})
	if e := expect[*wire.SubscribeCursorError](s); e.Reason != wire.CursorInFuture || e.Available != 0 {
		t.Errorf("subscribe beyond the high watermark: %+v", e)
	}
	sub, late := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	if sub.StartOffset != wire.Some(uint64(0)) || sub.LiveOffset != sub.StartOffset {
		t.Errorf("subscribe at latest: %+v", sub)
	}
	for _, sub := range r.server.connList()[0].subscriptionList() {
		if got := sub.Status().Position; got != 0 {
			t.Errorf("subscription position = %d, want 0", got)
		}
	}

	assign(2, testBrokerID)
	for i := range n {
		if a := p.ack(); a.Failed || a.Offset != wire.Some(uint64(i)) {
			t.Errorf("ack %d: %+v", i, a)
		}
		for _, e := range []*eventReader{live, late} {
			if ev := e.next(); ev.Offset != uint64(i) || string(ev.Payload) != paddedPayload(i, 10) {
				t.Errorf("event %d %q, want %d", ev.Offset, ev.Payload, i)
			}
		}
	}
	read(n)
}

// A control record occupies an offset but is not an event. The test checks its effect on the live offset,
// skipped_before and conditional publishes.
func TestControlRecordIsSkipped(t *testing.T) {
	const n = 10
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 1, true)
	// Write the log before the server opens the shard.
	l, err := log.Open(log.Options{
		Shared: r.shared, Dir: path.Join("data/shards", topic.ID.String(), "0"), Shard: topic.Shard(0),
		Config: log.Config{SegmentBytes: 1 << 20, RetentionBytes: -1, RetentionAge: -1},
	})
	must(t, err)
	for i := range n + 1 {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Control: i == n})
		b.Append(time.Now().UnixMilli(), nil, []byte(paddedPayload(i, 10)))
		batch, err := b.Build()
		must(t, err)
		h, _, _, err := recordbatch.Next(batch)
		must(t, err)
		_, err = l.Append(log.AppendInput{Batch: batch, Header: h, Origin: log.OriginCoordinator})
		must(t, err)
	}
	must(t, l.Close(true))

	c := r.connect()
	s := c.open("admin")
	at := scope("demo")
	s.send(&wire.Subscribe{StreamScope: at, Start: wire.Start{Kind: wire.StartEarliest}})
	sub := expect[*wire.Subscribed](s)
	if sub.StartOffset != wire.Some(uint64(0)) || sub.LiveOffset != wire.Some(uint64(n)) {
		t.Errorf("subscribed %+v, want live from %d", sub, n)
	}
	events := c.eventStream(sub.SubscriptionID)
	for i, got := range events.payloads(n) {
		if got != paddedPayload(i, 10) {
			t.Fatalf("event %d is %q", i, got)
		}
	}
	s.send(&wire.PublishIf{StreamScope: at, Payloads: wire.MakePayloads([]byte("x")), ExpectedOffset: n, RequestID: 1})
	if no := expect[*wire.PublishRefused](s); no.Reason != wire.RefusedOffsetMismatch || no.Tail != n+1 {
		t.Errorf("a publish at %d: %+v", n, no)
	}
	s.send(&wire.PublishIf{
		StreamScope: at, Payloads: wire.MakePayloads([]byte("x")), ExpectedOffset: n + 1, RequestID: 2,
	})
	expect[*wire.PublishOK](s)
	b, m, err := events.batch()
	must(t, err)
	if m != nil || b.BaseOffset != n+1 || b.SkippedBefore != 1 {
		t.Errorf("the next event: %+v %T", b, m)
	}
}

// If compaction has removed every record, readers must advance to the log end instead of spinning.
func TestReadersSkipFullyCompactedLog(t *testing.T) {
	const n = 10
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 1, true)
	c := r.connect()
	publishRecords(c, "demo", 0, n, 10) // compaction removes records without keys
	compacting := *topic
	compacting.Overrides = map[string]string{
		"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0",
	}
	r.meta.change(func(b *metadata.Builder) { must(t, b.PutTopic(&compacting)) })
	shard, err := r.broker.Shard(topic, 0)
	must(t, err)
	testutil.Eventually(t, "the log is compacted", func() bool {
		r.broker.MaintainOnce(t.Context())
		return shard.Available(0, 1<<20) == recordbatch.HeaderSize // the last batch is kept, without its records
	})
	empty := shard.Bounds()
	s := c.open("admin")
	s.send(&wire.StreamRead{StreamScope: scope("demo"), RequestID: 1})
	if page := expect[*wire.StreamRecords](s); page.NextOffset != n || len(page.Records) != 0 {
		t.Errorf("got %d records and next offset %d", len(page.Records), page.NextOffset)
	}
	resp, events := c.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest},
	})
	if resp.LiveOffset != wire.Some(uint64(0)) {
		t.Errorf("live offset = %+v, want 0", resp.LiveOffset)
	}
	sub := r.onlySubscription()
	testutil.Eventually(t, "the subscription is live", func() bool {
		status := sub.Status()
		return status.State == delivery.Live && status.Idle
	})
	s.publishAs(&wire.BinaryPublish{RequestID: 1, Ack: wire.AckPerBatch, Stream: []byte("demo"), Key: []byte("k")}, "x")
	if a := s.ack(); a.Failed {
		t.Fatalf("%+v", a)
	}
	// The client has not offered FeatureProgress, so no empty batch comes first.
	if b, m, err := events.batch(); b == nil || b.BaseOffset != n || b.Count() != 1 {
		t.Errorf("got %+v, %+v, %v; want the new event", b, m, err)
	}
	if live := r.server.liveOffset(context.Background(), shard, empty); live != 0 {
		t.Errorf("live offset for the earlier bounds = %d, want 0", live)
	}
}

func TestSubscribeStartPositions(t *testing.T) {
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 1, true)
	r.createStream("eph", 1, false)
	c := r.connect()
	publishRecords(c, "demo", 0, 100, 10)
	publishRecords(c, "eph", 0, 5, 10)
	shard, err := r.broker.Shard(topic, 0)
	must(t, err)
	_, err = shard.DeleteRecords(t.Context(), 50)
	must(t, err)

	sub, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	if sub.StartOffset != wire.Some(uint64(100)) || sub.LiveOffset != sub.StartOffset {
		t.Errorf("latest: %+v", sub)
	}
	publishRecords(c, "demo", 100, 1, 10)
	if ev := events.next(); ev.Offset != 100 {
		t.Errorf("latest: first event has offset %d", ev.Offset)
	}
	sub, events = c.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartEarliest},
	})
	if ev := events.next(); sub.StartOffset != wire.Some(uint64(50)) || ev.Offset != 50 {
		t.Errorf("earliest: %+v, first event has offset %d", sub, ev.Offset)
	}
	for _, bad := range []struct {
		at        uint64
		reason    wire.CursorReason
		available uint64
	}{{10, wire.CursorTooOld, 50}, {102, wire.CursorInFuture, 101}, {1<<64 - 1, wire.CursorInFuture, 101}} {
		s := c.open("admin")
		s.send(&wire.Subscribe{StreamScope: scope("demo"), Start: wire.Start{Kind: wire.StartOffset, Offset: bad.at}})
		if e := expect[*wire.SubscribeCursorError](s); e.Reason != bad.reason || e.Available != bad.available ||
			e.Requested != bad.at {
			t.Errorf("out of range: got %+v, want %+v", e, bad)
		}
	}
	_, events = c.subscribe("admin", &wire.Subscribe{
		StreamScope: scope("eph"), Start: wire.Start{Kind: wire.StartEarliest},
	})
	b, _, err := events.batch()
	must(t, err)
	if b.Flags.Has(wire.FlagOffsets) {
		t.Errorf("ephemeral: flags %v include offsets", b.Flags)
	}
	for ev := range b.All() {
		events.buffered = append(events.buffered, ev)
	}
	for i, got := range events.payloads(5) {
		if got != paddedPayload(i, 10) {
			t.Errorf("ephemeral: event %d is %q", i, got)
		}
	}
	for requested, granted := range map[uint32]uint32{100000: 4096, 0: 1, 7: 7} {
		sub, _ := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo"), QueueCapacity: wire.Some(requested)})
		if sub.QueueCapacity != wire.Some(granted) {
			t.Errorf("requested queue capacity %d, got %+v", requested, sub.QueueCapacity)
		}
	}
}
