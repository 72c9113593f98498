package felixproto

import (
	"fmt"
	"testing"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/metadata"
)

// deleteTenant deletes tenant t1 and its streams. If recreate is set, it then creates a new tenant and streams with
// the same names.
func (r *testServer) deleteTenant(recreate bool) {
	r.t.Helper()
	var names []string
	r.meta.change(func(b *metadata.Builder) {
		var gone []*metadata.Topic
		b.Current().TopicsOf("t1", func(topic *metadata.Topic) bool { gone = append(gone, topic); return true })
		for _, topic := range gone {
			names = append(names, topic.Name)
			b.DeleteTopic(topic)
		}
		b.DeleteTenant("t1")
		b.SetLastTenantDeletion(b.Current().Version() + 1)
		if recreate {
			b.PutTenant(metadata.Tenant{Name: "t1", Incarnation: b.Current().LastTenantDeletion()})
			b.PutNamespace(metadata.Namespace{Tenant: "t1", Name: "default"})
		}
	})
	if recreate {
		for _, name := range names {
			r.createStream(name, 1, true)
		}
	}
}

// Requests on an already authenticated stream fail with not_found and subscriptions end, even if the tenant's name is
// reused.
func TestRequestsFailAfterTenantIsDeleted(t *testing.T) {
	scope := scope("s")
	for name, recreate := range map[string]bool{"deleted": false, "made_again": true} {
		t.Run(name, func(t *testing.T) {
			r := newTestServer(t, testOptions{})
			r.createStream("s", 1, true)
			c := r.connect()
			s := c.openAs("t1", "admin", defaultFlags, allFeatures)
			s.publish(1, "s", "old")
			if a := s.ack(); a.Failed {
				t.Fatalf("got %+v", a)
			}
			_, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope})

			r.deleteTenant(recreate)
			s.publish(2, "s", "late")
			if a := s.ack(); !a.Failed || a.Code != wire.CodeNotFound {
				t.Errorf("publish got %+v, want not_found", a)
			}
			for _, m := range []wire.Message{
				&wire.StreamRead{StreamScope: scope, RequestID: 3}, &wire.StreamShards{StreamScope: scope, RequestID: 3},
				&wire.ShardOwners{Kind: wire.KindStream, TenantID: "t1", Namespace: "default", Name: "s", RequestID: 3},
				&wire.ProducerInit{StreamScope: scope, RequestID: 3}, &wire.Subscribe{StreamScope: scope},
				&wire.Topology{}, &wire.ProducerInit{RequestID: 3},
				&wire.OffsetForTime{StreamScope: scope, RequestID: 3},
				&wire.CacheShards{
					CacheScope: wire.CacheScope{TenantID: "t1", Namespace: "default", Cache: "c"}, RequestID: 3,
				},
				&wire.ShardInspect{Kind: wire.KindStream, TenantID: "t1", Namespace: "default", Name: "s", RequestID: 3},
				&wire.SubscriptionsList{RequestID: 3},
			} {
				s.send(m)
				if e := expect[*wire.Error](s); e.Code != "not_found" || e.Retry != "retry_after" {
					t.Errorf("%T got %+v, want not_found", m, e)
				}
			}
			for {
				if _, m, err := events.batch(); m != nil || err != nil {
					break // the subscription has ended
				}
			}
			if recreate {
				if b := r.highWatermark("s"); b != 0 {
					t.Errorf("the new tenant's stream has %d records", b)
				}
			}
		})
	}
}

// highWatermark returns the high watermark of a stream's first shard.
func (r *testServer) highWatermark(name string) int64 {
	r.t.Helper()
	shard, err := r.broker.Shard(r.meta.Image().Topic("t1", "default", name), 0)
	must(r.t, err)
	return int64(shard.Bounds().HighWatermark)
}

// Binary and JSON publishes route identically. An empty key is hashed, and a missing key selects shard 0.
func TestKeyRouting(t *testing.T) {
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 8, true)
	c := r.connect()
	s := c.open("admin")
	end := func(shard uint32) int64 {
		sh, err := r.broker.Shard(topic, int32(shard))
		must(t, err)
		return int64(sh.Bounds().End)
	}
	for _, key := range [][]byte{nil, {}, []byte("customer-1"), []byte("k7")} {
		want := wire.ShardOf(key, 8, wire.MappingModulo)
		before := end(want)
		s.publishAs(&wire.BinaryPublish{RequestID: 1, Ack: wire.AckPerBatch, Key: key, Stream: []byte("demo")}, "x")
		s.ack()
		s.send(&wire.Publish{
			StreamScope: scope("demo"), Payload: []byte("x"), Key: key, RequestID: wire.Some(uint64(2)),
			Ack: wire.AckPerMessage,
		})
		expect[*wire.PublishOK](s)
		if got := end(want) - before; got != 2 {
			t.Errorf("key %q: %d records on shard %d, want 2", key, got, want)
		}
	}
}

func TestClientAndBrokerRoutingAgree(t *testing.T) {
	for mapping, routing := range map[wire.Mapping]metadata.Routing{
		wire.MappingModulo: metadata.RoutingModulo, wire.MappingJumpHash: metadata.RoutingJumpHash,
	} {
		for _, shards := range []int{1, 2, 8, 13} {
			topic := &metadata.Topic{Routing: routing, Partitions: make([]metadata.Partition, shards)}
			for i := range 10_000 {
				key := fmt.Appendf(nil, "key-%d", i)
				if here, there := broker.Route(topic, key, true),
					wire.ShardOf(key, uint32(shards), mapping); here != int32(there) {
					t.Fatalf("%s of %d: %d for the broker, %d for a client", key, shards, here, there)
				}
			}
		}
	}
}

func TestUnknownStreamOrOtherTenant(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	s := c.open("admin")
	for _, at := range []wire.StreamScope{
		{TenantID: "t1", Namespace: "none", Stream: "demo"}, {TenantID: "t1", Namespace: "default", Stream: "none"},
	} {
		s.send(&wire.Publish{
			StreamScope: at, Payload: []byte("x"), RequestID: wire.Some(uint64(1)), Ack: wire.AckPerMessage,
		})
		if e := expect[*wire.PublishError](s); e.Code != "not_found" || e.Retry != "retry_after" {
			t.Errorf("publish to %+v: %+v", at, e)
		}
		s.send(&wire.Subscribe{StreamScope: at})
		if e := expect[*wire.Error](s); e.Code != "not_found" || e.Retry != "retry_after" {
			t.Errorf("subscribe to %+v: %+v", at, e)
		}
	}
	other := c.openAs("t2", "admin", defaultFlags, defaultFeatures)
	other.publishAs(&wire.BinaryPublish{RequestID: 5, Ack: wire.AckPerBatch, Stream: []byte("demo")}, "x")
	if a := other.ack(); a.Code != wire.CodeForbidden {
		t.Errorf("another tenant's token: %+v", a)
	}
	other.send(&wire.StreamShards{
		StreamScope: wire.StreamScope{TenantID: "t2", Namespace: "default", Stream: "demo"}, RequestID: 1,
	})
	if v := expect[*wire.StreamShardsView](other); v.Shards != 0 {
		t.Errorf("another tenant sees %d shards", v.Shards)
	}
}
