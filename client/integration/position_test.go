package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func publishTo(t *testing.T, c *client.Client, s client.Stream, shard uint32, value string) {
	t.Helper()
	p, err := c.NewPublisher(s, client.PublisherOptions{})
	must(t, err)
	_, err = p.Publish(testContext(t), client.Record{Shard: &shard, Value: []byte(value)})
	must(t, errors.Join(err, p.Close(testContext(t))))
}

func TestPositionBelongsToOneTopic(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx, orders := startServer(t), testContext(t), client.Stream{Name: "orders"}
		c, admin := s.connect(), s.admin()
		must(t, admin.CreateTopic(ctx, "orders", client.TopicOptions{Partitions: 1}))
		sub, err := c.Subscribe(ctx, orders, client.SubscribeOptions{})
		must(t, err)
		saved := sub.Position()
		must(t, sub.Close())

		must(t, admin.AddPartitions(ctx, "orders", 2))
		c = s.connect()
		publishTo(t, c, orders, 1, "while stopped")
		sub, err = c.Subscribe(ctx, orders, client.SubscribeOptions{Start: client.Latest(), Position: saved})
		must(t, err)
		if got := readValues(t, sub, 1); got[0] != "while stopped" {
			t.Errorf("got %q from the added shard", got)
		}
		both := sub.Position()
		sub, err = c.Subscribe(ctx, orders, client.SubscribeOptions{Position: both, Shards: []uint32{0}})
		must(t, err)
		if sub.Position() != both {
			t.Error("a shard that is not being read has lost its position")
		}

		expect := func(stream client.Stream, p client.Position, want error) {
			t.Helper()
			if _, err := s.connect().Subscribe(ctx, stream, client.SubscribeOptions{Position: p}); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		expect(s.CreateStream("other", 1), saved, client.ErrInvalidPosition)
		expect(orders, saved[1:], client.ErrInvalidPosition)
		must(t, errors.Join(admin.DeleteTopic(ctx, "orders"), admin.CreateTopic(ctx, "orders", client.TopicOptions{})))
		expect(orders, saved, client.ErrReplaced) // although its offset, 0, is valid
		expect(orders, both, client.ErrReplaced)
	})
}

func TestPositionInAShardThatNoLongerExistsIsAnError(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		orders, c := s.CreateStream("orders", 1), s.connect()
		// As if shard 1 had been read before a restore removed it.
		sub, err := c.Subscribe(ctx, orders, client.SubscribeOptions{Offsets: map[uint32]int64{1: 10}})
		must(t, err)
		o := client.SubscribeOptions{Position: sub.Position()}
		_, err = c.Subscribe(ctx, orders, o)
		lost, ok := errors.AsType[*client.CursorError](err)
		if !ok || lost.Shard != 1 {
			t.Fatalf("got %v", err)
		}
		o.Offsets = map[uint32]int64{lost.Shard: lost.Available}
		_, err = c.Subscribe(ctx, orders, o)
		must(t, err)
	})
}

// cacheCopy is what a program that watches a cache stores.
type cacheCopy struct {
	position client.Position
	values   map[string]string
	shards   map[string]uint32
	resets   int
}

func newCacheCopy() *cacheCopy {
	return &cacheCopy{values: map[string]string{}, shards: map[string]uint32{}}
}

// follow resumes the watch, and stops it when stop returns true after an event.
func (w *cacheCopy) follow(ctx context.Context, cache *client.Cache, stop func() bool) error {
	for e, err := range cache.Watch(ctx, "", client.WatchOptions{Prefix: true, Current: true, Position: w.position}) {
		if err != nil {
			return err
		}
		switch e.Kind {
		case client.CachePut:
			w.values[e.Key], w.shards[e.Key] = string(e.Value), e.Shard
		case client.CacheDelete:
			delete(w.values, e.Key)
		case client.CacheReset:
			w.resets++
			maps.DeleteFunc(w.values, func(key, _ string) bool { return w.shards[key] == e.Shard })
		case client.CacheReady, client.CacheProgress:
		}
		if w.position = e.Position(); stop() {
			break
		}
	}
	return nil
}

func TestWatchOfARecreatedCacheGetsItsCurrentValues(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx, w := startServer(t), testContext(t), newCacheCopy()
		for round, shards := range []int{4, 4, 2, 3} {
			must(t, s.admin().CreateCache(ctx, "kv", client.CacheOptions{Shards: shards}))
			kv, want := s.connect().Cache("kv"), map[string]string{}
			for i := range 20 {
				key := fmt.Sprint(round, "-", i)
				want[key] = "v"
				must(t, kv.Put(ctx, key, []byte("v"), 0))
			}
			must(t, w.follow(ctx, kv, func() bool { return true }))
			must(t, w.follow(ctx, kv, func() bool { return maps.Equal(w.values, want) }))
			for _, err := range kv.Watch(ctx, "other", client.WatchOptions{Prefix: true, Position: w.position}) {
				if !errors.Is(err, client.ErrInvalidPosition) {
					t.Fatalf("got %v for another prefix", err)
				}
			}
			must(t, s.admin().DeleteCache(ctx, "kv"))
		}
	})
}

func TestStoredPositionsSurviveStopsAndFailovers(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		const shards, keys = 3, 30
		cluster, ctx := servertest.StartCluster(t, 3), testContext(t)
		s := &testServer{Server: cluster.Nodes[0], t: t}
		must(t, s.admin().CreateTopic(ctx, "orders", client.TopicOptions{Partitions: shards}))
		must(t, s.admin().CreateCache(ctx, "kv", client.CacheOptions{Shards: shards}))
		c := s.connect(func(cfg *client.Config) { cfg.Addrs = cluster.ClientConfig().Addrs })
		orders, kv := client.Stream{Name: "orders"}, c.Cache("kv")
		p, err := c.NewPublisher(orders, client.PublisherOptions{})
		must(t, err)

		// Record n goes to shard n % shards. The writer ends with one record "end" for each shard.
		var finish atomic.Bool
		var wg sync.WaitGroup
		want, written := map[string]string{}, 0
		put := func(key, value string) {
			for want[key] = value; kv.Put(ctx, key, []byte(value), 0) != nil && ctx.Err() == nil; {
			}
		}
		publish := func(n int, value string) {
			if _, err := p.Publish(ctx, client.Record{Shard: new(uint32(n % shards)), Value: []byte(value)}); err != nil {
				t.Error(err)
			}
		}
		wg.Go(func() {
			for ; !finish.Load(); written++ {
				publish(written, strconv.Itoa(written))
				put(strconv.Itoa(rand.IntN(keys)), strconv.Itoa(written))
				time.Sleep(50 * time.Millisecond) // fake time
			}
			for shard := range shards {
				publish(shard, "end")
			}
		})

		var readers sync.WaitGroup
		read, stops := 0, 0
		readers.Go(func() {
			var position client.Position
			next := []int{0, 1, 2}
			for ended := 0; ended < shards && !t.Failed(); stops++ {
				sub, err := c.Subscribe(ctx, orders, client.SubscribeOptions{Start: client.Earliest(), Position: position})
				for n := rand.IntN(10); err == nil && n > 0 && ended < shards; n-- {
					var e client.Event
					if e, err = sub.Next(ctx); err != nil {
						break
					}
					if string(e.Value) == "end" {
						ended++
					} else if read++; string(e.Value) != strconv.Itoa(next[e.Shard]) {
						err = fmt.Errorf("got record %s, want %d", e.Value, next[e.Shard])
					}
					next[e.Shard] += shards
				}
				if err != nil {
					t.Error(err)
					return
				}
				position = sub.Position()
				_ = sub.Close()
			}
		})
		w := newCacheCopy()
		watching, stopWatching := context.WithCancel(ctx)
		readers.Go(func() {
			for watching.Err() == nil {
				if err := w.follow(watching, kv, func() bool { return rand.IntN(8) == 0 }); err != nil && watching.Err() == nil {
					t.Error(err)
					return
				}
			}
		})

		for _, node := range cluster.Nodes {
			time.Sleep(2 * time.Second) // fake time
			node.Kill()
			time.Sleep(4 * time.Second)
			node.Restart()
		}
		finish.Store(true)
		wg.Wait()
		stopWatching()
		readers.Wait()
		if read != written {
			t.Errorf("read %d of %d records", read, written)
		}
		put("last", "while the watch is stopped")
		must(t, w.follow(ctx, kv, func() bool { return maps.Equal(w.values, want) }))
		t.Logf("%d records, %d stops of the subscriber, %d resets of the watch", read, stops, w.resets)
	})
}
