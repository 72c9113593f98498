package felixproto

import (
	"path"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// What one server shows of the rules about several: the others stand in its image and are not there, or have led a log before it.

// TestSubscribeElsewhere is S-55: a shard that another server leads is never subscribed to here, and the client is told who leads it.
func TestSubscribeRedirectsToLeader(t *testing.T) {
	const other ids.BrokerID = 2
	r := newTestServer(t, testOptions{})
	r.meta.change(func(b *cluster.Builder) { b.PutNode(cluster.Node{ID: "n2", Broker: other, Live: true}) })
	r.createStream("demo", 1, true, func(topic *cluster.Topic) {
		topic.Partitions[0] = cluster.Partition{Leader: other, Epoch: 7, Replicas: []ids.BrokerID{other}}
	})
	c := r.connect()
	m := &wire.Subscribe{StreamScope: wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}}
	s := c.open("admin")
	s.send(m)
	if to := expect[*wire.NotLeader](s); to.NodeID != "n2" || to.Generation != 7 {
		t.Errorf("with redirects: %+v", to)
	}
	s = c.openAs("t1", "admin", defaultFlags, defaultFeatures&^wire.FeatureRedirect)
	s.send(m)
	if e := expect[*wire.Error](s); e.Code != "not_leader" || e.Retry != "redirect" || !strings.Contains(e.Message, "broker 2") {
		t.Errorf("without: %+v", e)
	}
	if n := len(r.server.connList()[0].subscriptionList()); n != 0 {
		t.Errorf("%d subscriptions were opened", n)
	}
}

// TestCommittedMark is S-69: what a majority does not hold is seen by nobody, and once it does by everybody, in order.
func TestReadersStopAtHighWatermark(t *testing.T) {
	const n = 3
	r := newTestServer(t, testOptions{broker: func(o *broker.Options) { o.QuorumTimeout = time.Minute }})
	topic := r.createStream("demo", 1, true, func(topic *cluster.Topic) {
		topic.Consistency = cluster.ConsistencyQuorum
		topic.Partitions[0].Replicas = []ids.BrokerID{testBrokerID, 2, 3}
	})
	shard, err := r.broker.Shard(topic, 0)
	must(t, err)
	c := r.connect()
	_, live := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	p := c.open("admin")
	for i := range n {
		p.publish(uint64(i), "demo", paddedPayload(i, 10))
	}
	eventually(t, func() bool { return shard.Bounds().End == n })

	at := wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}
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
		t.Errorf("a subscription behind the mark: %+v", e)
	}
	sub, late := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	if sub.StartOffset != wire.Some(uint64(0)) || sub.LiveOffset != sub.StartOffset {
		t.Errorf("latest is %+v", sub)
	}
	for _, sub := range r.server.connList()[0].subscriptionList() {
		if got := sub.reached.Load(); got != 0 {
			t.Errorf("a subscription has come to %d", got)
		}
	}

	alone := *topic
	alone.Partitions = []cluster.Partition{{Leader: testBrokerID, Replicas: []ids.BrokerID{testBrokerID}}}
	r.meta.change(func(b *cluster.Builder) { must(t, b.PutTopic(&alone)) })
	for i := range n {
		if a := p.ack(); a.Failed || a.Offset != wire.Some(uint64(i)) {
			t.Errorf("answer %d: %+v", i, a)
		}
		for _, e := range []*eventReader{live, late} {
			if ev := e.next(); ev.Offset != uint64(i) || string(ev.Payload) != paddedPayload(i, 10) {
				t.Errorf("event %d %q, want %d", ev.Offset, ev.Payload, i)
			}
		}
	}
	read(n)
}

// TestGenerationStart is S-51, S-52 and S-79 for a log that another leader has begun its leadership on: the record that says so takes an
// offset and is no event. A reader that has the event before it is caught up, the next event says that one offset was left out, and who
// expects that offset to be free is told the tail behind it.
func TestControlRecordIsSkipped(t *testing.T) {
	const n = 10
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 1, true)
	// Written before the server opens the shard.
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
	at := wire.StreamScope{TenantID: "t1", Namespace: "default", Stream: "demo"}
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
	s.send(&wire.PublishIf{StreamScope: at, Payloads: wire.MakePayloads([]byte("x")), ExpectedOffset: n + 1, RequestID: 2})
	expect[*wire.PublishOK](s)
	b, m, err := events.batch()
	must(t, err)
	if m != nil || b.BaseOffset != n+1 || b.SkippedBefore != 1 {
		t.Errorf("the next event: %+v %T", b, m)
	}
}
