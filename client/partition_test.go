package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// Murmur2 routes keys like Kafka under every guarantee and ack mode.
func TestMurmur2Partitioner(t *testing.T) {
	s := startServer(t)
	c := s.connect()
	ctx := testContext(t)
	const shards, n = 6, 60
	for _, o := range []client.PublisherOptions{
		{},
		{Ack: client.AckMessage},
		{Guarantee: client.AtLeastOnce},
		{Guarantee: client.AtMostOnce},
		{Guarantee: client.AtMostOnce, Ack: client.AckMessage},
		{Guarantee: client.AtMostOnce, Ack: client.AckNone},
	} {
		name := fmt.Sprintf("murmur2-%d-%d", o.Guarantee, o.Ack)
		t.Run(name, func(t *testing.T) {
			stream := s.createStream(name, shards, true)
			o.Partitioner = client.Murmur2
			p, err := c.NewPublisher(stream, o)
			must(t, err)
			var mu sync.Mutex
			want := map[uint32][]string{}
			for i := range n {
				key := fmt.Appendf(nil, "key %d", i/2%10)
				if i/2%10 == 9 {
					key = []byte{}
				}
				shard := client.KafkaShardOf(key, shards)
				mu.Lock()
				wantOffset := int64(len(want[shard]))
				want[shard] = append(want[shard], recordValue(i))
				mu.Unlock()
				must(t, p.PublishAsync(ctx, client.Record{Key: key, Value: []byte(recordValue(i))},
					func(a client.Ack, err error) {
						if o.Ack == client.AckNone {
							wantOffset = client.NoOffset
						}
						if err != nil || a != (client.Ack{Shard: shard, Offset: wantOffset}) {
							t.Errorf("record %d: %+v, %v, want %d of shard %d", i, a, err, wantOffset, shard)
						}
					}))
			}
			must(t, p.Close(ctx))
			for shard := range uint32(shards) {
				var got []string
				for r, err := range c.Records(ctx, stream, shard, client.ReadOptions{}) {
					must(t, err)
					got = append(got, string(r.Value))
				}
				if !slices.Equal(got, want[shard]) {
					t.Errorf("shard %d holds %q, want %q", shard, got, want[shard])
				}
			}
		})
	}
}

// Keyless records stay on one shard for a full batch and eventually use all shards.
func TestStickyShards(t *testing.T) {
	s := startServer(t)
	c := s.connect()
	ctx := testContext(t)
	const shards, batches = 2, 40
	stream := s.createStream("sticky", shards, true)
	for _, tc := range []struct {
		name  string
		o     client.PublisherOptions
		value int // bytes
		run   int // consecutive records expected on one shard
	}{
		{"records", client.PublisherOptions{MaxBatchRecords: 5}, 10, 5},
		{"bytes", client.PublisherOptions{MaxBatchBytes: 100}, 21, 4}, // including length prefixes
		{"each", client.PublisherOptions{Ack: client.AckMessage}, 10, 1},
		{"larger_than_a_batch", client.PublisherOptions{MaxBatchBytes: 100}, 200, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			tc.o.Partitioner = client.Murmur2
			p, err := c.NewPublisher(stream, tc.o)
			must(t, err)
			var seen []uint32
			for i := range batches * tc.run {
				ack, err := p.Publish(ctx, client.Record{Value: make([]byte, tc.value)})
				must(t, err)
				if len(seen) > 0 && i%tc.run != 0 && seen[len(seen)-1] != ack.Shard {
					t.Fatalf("record %d is on shard %d, but its batch started on shard %d", i, ack.Shard, seen[len(seen)-1])
				}
				seen = append(seen, ack.Shard)
			}
			must(t, p.Close(ctx))
			slices.Sort(seen)
			if got := slices.Compact(seen); !slices.Equal(got, []uint32{0, 1}) {
				t.Errorf("%d batches used shards %v", batches, got)
			}
		})
	}
	p, err := c.NewPublisher(stream, client.PublisherOptions{Partitioner: client.Murmur2, MaxBatchRecords: 3})
	must(t, err)
	on := map[uint32]bool{}
	for range batches {
		ack, err := p.PublishBatch(ctx, nil, []byte("a"), []byte("b"), []byte("c"), []byte("d"))
		must(t, err)
		b, err := c.Bounds(ctx, stream, ack.Shard)
		if err != nil || b.End != ack.Offset+4 {
			t.Fatalf("a batch of 4 at %+v, bounds %+v, %v", ack, b, err)
		}
		on[ack.Shard] = true
	}
	if len(on) != shards {
		t.Errorf("%d batches used shards %v", batches, on)
	}
	if ack, err := p.PublishBatch(ctx, nil); err != nil || ack.Offset != client.NoOffset {
		t.Errorf("an empty batch: %+v, %v", ack, err)
	}
	must(t, p.Close(ctx))
}

// Records with and without an explicit shard can be mixed and stay in order.
func TestExplicitShards(t *testing.T) {
	s := startServer(t)
	c := s.connect()
	ctx := testContext(t)
	const shards, n = 3, 90
	stream := s.createStream("named", shards, true)
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	key := []byte("customer-7")
	keyShard, err := c.ShardOf(ctx, stream, key)
	must(t, err)
	want := map[uint32][]string{}
	for i := range n {
		r := client.Record{Key: key, Value: []byte(recordValue(i))}
		shard := keyShard
		if i%4 != 0 {
			shard = uint32(i) % shards
			r.Shard = &shard
		}
		if i%7 == 0 {
			r.Key = nil
			if r.Shard == nil {
				shard = 0
			}
		}
		wantOffset := int64(len(want[shard]))
		want[shard] = append(want[shard], recordValue(i))
		to := shard
		must(t, p.PublishAsync(ctx, r, func(a client.Ack, err error) {
			if err != nil || a != (client.Ack{Shard: to, Offset: wantOffset}) {
				t.Errorf("record %d: %+v, %v, want %d of shard %d", i, a, err, wantOffset, to)
			}
		}))
		shard = 99 // the publisher must not retain the pointer
	}
	must(t, p.Flush(ctx))
	for shard := range uint32(shards) {
		ack, err := p.PublishBatchTo(ctx, shard, key, []byte("a"), []byte("b"))
		if wanted := (client.Ack{Shard: shard, Offset: int64(len(want[shard]))}); err != nil || ack != wanted {
			t.Errorf("batch: %+v, %v, want %+v", ack, err, wanted)
		}
		var got []string
		for r, err := range c.Records(ctx, stream, shard, client.ReadOptions{}) {
			must(t, err)
			got = append(got, string(r.Value))
		}
		if !slices.Equal(got, append(want[shard], "a", "b")) {
			t.Errorf("shard %d holds %q, want %q", shard, got, want[shard])
		}
	}
	for _, shard := range []uint32{shards, 1<<32 - 1} {
		if _, err := p.Publish(ctx, client.Record{Shard: &shard}); !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("shard %d: %v", shard, err)
		}
		if _, err := p.PublishBatchTo(ctx, shard, nil, nil); !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("shard %d: %v", shard, err)
		}
	}
	must(t, p.Close(ctx))
}

// The frame limit accounts for the larger JSON encoding of explicit shard publishes.
func TestExplicitShardSizeLimit(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.supportsExplicitShard = true
		ctx := testContext(t)
		p, err := f.connect().NewPublisher(testStream, client.PublisherOptions{Partitioner: client.Murmur2})
		must(t, err)
		key := make([]byte, 60_000)
		if _, err := p.Publish(ctx, client.Record{Key: key, Value: make([]byte, 12_600_000)}); !errors.Is(err,
			client.ErrTooLarge) {
			t.Errorf("got %v", err)
		}
		if _, err := p.PublishBatch(ctx, key, make([]byte, 7_000_000), make([]byte, 7_000_000)); !errors.Is(err,
			client.ErrTooLarge) {
			t.Errorf("got %v", err)
		}
		if _, err := p.PublishBatch(ctx, key, make([]byte, 1_000_000), nil, []byte("a")); err != nil {
			t.Error(err)
		}
		must(t, p.Close(ctx))
	})
}

// If the server does not support explicit shards, only the records that use one fail.
func TestExplicitShardPublishUnsupported(t *testing.T) {
	for _, g := range []client.Guarantee{client.Idempotent, client.AtLeastOnce, client.AtMostOnce} {
		memnet.Run(t, fmt.Sprint(g), func(t *testing.T) {
			f := newFakeServer(t, "n1")
			c := f.connect()
			ctx := testContext(t)
			p, err := c.NewPublisher(testStream, client.PublisherOptions{Guarantee: g, MaxBatchRecords: 2})
			must(t, err)
			const n = 30
			out := newPublishResults()
			var want []string
			for i := range n {
				r := client.Record{Value: fmt.Append(nil, i)}
				if i%5 == 2 {
					r.Shard = new(uint32)
				} else {
					want = append(want, fmt.Sprint(i))
				}
				must(t, p.PublishAsync(ctx, r, out.callback(i)))
			}
			must(t, p.Close(ctx))
			if got := f.stored(); !slices.Equal(got, want) {
				t.Errorf("stored %q, want %q", got, want)
			}
			for i := range n {
				if _, failed := out.errs[i]; failed != (i%5 == 2) || failed &&
					!errors.Is(out.errs[i], client.ErrUnsupported) {
					t.Errorf("record %d: %v", i, out.errs[i])
				}
			}
			if !slices.IsSorted(out.order) {
				t.Errorf("completion order %v", out.order)
			}
			p, err = c.NewPublisher(testStream, client.PublisherOptions{Guarantee: g, Partitioner: client.Murmur2})
			must(t, err)
			_, err = p.Publish(ctx, client.Record{Key: []byte("k")})
			if !errors.Is(err, client.ErrUnsupported) || errors.Is(err, client.ErrOutcomeUnknown) {
				t.Errorf("got %v", err)
			}
			must(t, p.Close(ctx))
		})
	}
}

// A publisher discovers added shards through its periodic route refresh.
func TestPublisherDiscoversAddedShards(t *testing.T) {
	const shards = 10
	key := []byte("foobar")
	for name, tc := range map[string]struct {
		o    client.PublisherOptions
		want uint32
	}{
		"murmur2": {client.PublisherOptions{Partitioner: client.Murmur2}, client.KafkaShardOf(key, shards)},
		"native":  {client.PublisherOptions{Guarantee: client.AtLeastOnce}, wire.ShardOf(key, shards, wire.MappingModulo)},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			f := newFakeServer(t, "n1")
			f.supportsExplicitShard = true
			ctx := testContext(t)
			p, err := f.connect().NewPublisher(testStream, tc.o)
			must(t, err)
			publish := func() uint32 {
				t.Helper()
				ack, err := p.Publish(ctx, client.Record{Key: key})
				must(t, err)
				return ack.Shard
			}
			if got := publish(); got != 0 {
				t.Errorf("got shard %d, want 0", got)
			}
			f.withLock(func() { f.shards = shards })
			time.Sleep(client.RouteTTL - time.Second)
			for range 2 { // a refresh would run in the background
				if got := publish(); got != 0 {
					t.Errorf("got shard %d before the route expired", got)
				}
				synctest.Wait()
			}
			time.Sleep(time.Second)
			testutil.EventuallyWithin(t, time.Second, "the route is refreshed", func() bool { return publish() == tc.want })
			publish() // opens the stream of the new shard, if the last record was queued before the refresh
			// A failing refresh does not block publishing or change the route.
			f.withLock(func() { f.shards = 0 })
			time.Sleep(client.RouteTTL)
			for range 10 {
				time.Sleep(time.Second)
				if got := publish(); got != tc.want {
					t.Errorf("shard %d", got)
				}
			}
			must(t, p.Close(context.WithoutCancel(ctx)))
		})
	}
}

// If shards are added while an idempotent publisher has a stale route, the Ack reports the shard that the server
// chose.
func TestAckShardAfterShardsAdded(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const shards = 10
		key, ctx := []byte("foobar"), testContext(t)
		f := newFakeServer(t, "n1")
		c := f.connect()
		p, err := c.NewPublisher(testStream, client.PublisherOptions{})
		must(t, err)
		_, err = p.Publish(ctx, client.Record{Key: key})
		must(t, err)
		f.withLock(func() { f.shards = shards })
		f.forgetProducers() // the key's new shard has no producer state
		want := wire.ShardOf(key, shards, wire.MappingModulo)
		if ack, err := p.Publish(ctx, client.Record{Key: key}); err != nil || ack.Shard != want {
			t.Errorf("got %+v, %v, want shard %d", ack, err, want)
		}
		must(t, p.Close(ctx))
	})
}
