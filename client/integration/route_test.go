package integration

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
)

// Publishes go to the shard's leader, or to the bootstrap server if the leader is unreachable.
func TestOwnerRouting(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		first, second := newFakeServer(t, "n1"), newFakeServer(t, "n2")
		first.owners = []wire.ShardOwner{{Shard: 0, NodeID: "n2", Addr: second.addr}}
		out := publishAll(t, first.connect(), 10, client.PublisherOptions{})
		if len(out.errs) != 0 || len(first.stored()) != 0 || len(second.stored()) != 10 {
			t.Errorf("%v failed, %d and %d stored", out.errs, len(first.stored()), len(second.stored()))
		}
		third := newFakeServer(t, "n3")
		third.owners = []wire.ShardOwner{{Shard: 0, NodeID: "n9", Addr: "127.0.0.1:9"}}
		c := third.connect()
		if out := publishAll(t, c, 10, client.PublisherOptions{}); len(out.errs) != 0 || len(third.stored()) != 10 {
			t.Errorf("%v failed, %d stored", out.errs, len(third.stored()))
		}
	})
}

// Requests follow redirects, and fail on a loop or a missing address.
func TestRequestRedirects(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		first, second := newFakeServer(t, "n1"), newFakeServer(t, "n2")
		ctx := testContext(t)
		redirect := func(node, addr string) func(*fakeStream, wire.Message) bool {
			return func(st *fakeStream, m wire.Message) bool {
				if _, ok := m.(*wire.OffsetForTime); !ok {
					return false
				}
				st.send(&wire.NotLeader{Owner: wire.Owner{NodeID: node, Addr: addr}})
				return true
			}
		}
		first.onRequest = redirect("n2", second.addr)
		second.onRequest = func(st *fakeStream, m wire.Message) bool {
			r, ok := m.(*wire.OffsetForTime)
			if ok {
				st.send(&wire.OffsetValue{RequestID: r.RequestID, Offset: wire.Some[uint64](42)})
			}
			return ok
		}
		c := first.connect()
		offset, err := c.OffsetForTime(ctx, testStream, 0, time.Now())
		if err != nil || offset != 42 {
			t.Errorf("got %d, %v", offset, err)
		}
		second.withLock(func() { second.onRequest = redirect("n1", first.addr) })
		// lastError makes the first server redirect to addr, and cancels a request after several failed attempts.
		lastError := func(c *client.Client, addr string) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			var requests atomic.Int32
			first.withLock(func() {
				first.onRequest = func(st *fakeStream, m wire.Message) bool {
					if _, ok := m.(*wire.OffsetForTime); ok && requests.Add(1) == 6 {
						cancel()
					}
					return redirect("n2", addr)(st, m)
				}
			})
			_, err := c.OffsetForTime(ctx, testStream, 0, time.Now())
			return err
		}
		var rejection *client.Error
		if err := lastError(c, second.addr); !errors.As(err, &rejection) ||
			rejection.Code != client.CodeNotLeader || !strings.Contains(rejection.Message, "is unreachable") {
			t.Errorf("redirect loop: %v", err)
		}
		if err := lastError(first.connect(), ""); !errors.As(err, &rejection) || rejection.Code != client.CodeNotLeader {
			t.Errorf("redirect without an address: %v", err)
		}
	})
}

func TestExpiredRouteIsRefetched(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const shards = 10
		key, ctx := []byte("foobar"), testContext(t)
		f := newFakeServer(t, "n1")
		c := f.connect()
		expectShards := func(n uint32) {
			t.Helper()
			if got, err := c.ShardOf(ctx, testStream, key); err != nil || got != wire.ShardOf(key, n, wire.MappingModulo) {
				t.Errorf("of %d shards: %d, %v", n, got, err)
			}
		}
		expectShards(1)
		f.withLock(func() { f.shards = shards })
		time.Sleep(routeTTL - time.Millisecond)
		expectShards(1)
		time.Sleep(time.Millisecond)
		expectShards(shards)
	})
}

func TestRecordsAreRoutedByKey(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		s := startServer(t)
		c := s.connect()
		ctx := testContext(t)
		const shards = 8
		stream := s.createStream("keys", shards, true)
		if n, err := c.Shards(ctx, stream); n != shards || err != nil {
			t.Errorf("%d shards, %v", n, err)
		}
		owners, err := c.Owners(ctx, stream)
		if err != nil || len(owners) != shards || owners[3].Shard != 3 || owners[3].NodeID == "" ||
			owners[3].Unavailable != "" {
			t.Errorf("owners: %+v, %v", owners, err)
		}
		p, err := c.NewPublisher(stream, client.PublisherOptions{})
		must(t, err)
		for _, key := range [][]byte{{}, []byte("a"), []byte("customer-0"), []byte("customer-1"), {0, 255}} {
			ack, err := p.Publish(ctx, client.Record{Key: key, Value: []byte("v")})
			must(t, err)
			want, err := c.ShardOf(ctx, stream, key)
			must(t, err)
			b, err := c.Bounds(ctx, stream, ack.Shard)
			must(t, err)
			if ack.Shard != want || b.End != ack.Offset+1 {
				t.Errorf("key %q: published at %+v, belongs to shard %d with bounds %+v", key, ack, want, b)
			}
		}
		must(t, p.Close(ctx))
		if _, err := c.Shards(ctx, client.Stream{Name: "nowhere"}); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("unknown stream: %v", err)
		}
	})
}
