package integration

import (
	"testing"

	"github.com/felixlog/felix/client"
)

// TestInspect covers InspectShard, Subscriptions and Servers.
func TestInspect(t *testing.T) {
	s := startServer(t)
	c := s.connect()
	ctx := testContext(t)
	stream := s.createStream("inspected", 2, true)
	sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
	must(t, err)
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	_, err = p.Publish(ctx, client.Record{Value: []byte("v"), Shard: new(uint32)})
	must(t, err)
	must(t, p.Close(ctx))
	for _, addr := range []string{"", s.Addrs().Native} {
		v, err := c.InspectShard(ctx, addr, stream, 0)
		if err != nil || v.Shards != 2 || v.Role != "leader" || !v.Serving || v.Tail != 1 || v.Committed != 1 {
			t.Errorf("%q: %+v, %v", addr, v, err)
		}
	}
	shards := map[uint32]bool{}
	for v, err := range c.Subscriptions(ctx, "", client.SubscriptionFilter{Stream: "inspected"}) {
		must(t, err)
		shards[v.Shard] = true
		if v.Stream != (client.Stream{Namespace: "default", Name: "inspected"}) || v.Peer == "" || v.Principal == "" {
			t.Errorf("%+v", v)
		}
	}
	if len(shards) != 2 {
		t.Errorf("subscriptions of shards %v", shards)
	}
	for _, err := range c.Subscriptions(ctx, "", client.SubscriptionFilter{Stream: "another"}) {
		t.Errorf("a subscription of another stream, %v", err)
	}
	servers, err := c.Servers(ctx)
	if err != nil || len(servers) > 1 {
		t.Errorf("servers %v, %v", servers, err)
	}
	must(t, sub.Close())
}
