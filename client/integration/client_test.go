package integration

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestPublishSubscribe(t *testing.T) {
	s := startServer(t)
	c := s.connect()
	ctx := testContext(t)
	for _, durable := range []bool{true, false} {
		stream := s.createStream(fmt.Sprintf("durable-%v", durable), 3, durable)
		for _, guarantee := range []client.Guarantee{client.Idempotent, client.AtLeastOnce, client.AtMostOnce} {
			for _, ack := range []client.AckMode{client.AckBatch, client.AckMessage, client.AckNone} {
				if ack == client.AckNone && guarantee != client.AtMostOnce {
					continue
				}
				t.Run(fmt.Sprintf("%v_%d_%d", durable, guarantee, ack), func(t *testing.T) {
					sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
					must(t, err)
					defer func() { must(t, sub.Close()) }()
					p, err := c.NewPublisher(stream, client.PublisherOptions{Guarantee: guarantee, Ack: ack})
					must(t, err)
					const n = 500
					for i := range n {
						must(t, p.PublishAsync(ctx, client.Record{Key: []byte("k"), Value: []byte(recordValue(i))},
							func(_ client.Ack, err error) {
								if err != nil {
									t.Error(err)
								}
							}))
					}
					must(t, p.Close(ctx))
					for i, v := range readValues(t, sub, n) {
						if v != recordValue(i) {
							t.Fatalf("event %d is %q", i, v)
						}
					}
				})
			}
		}
	}
}

// Connect reaches the last address even if the dead ones together take longer than RequestTimeout.
func TestConnectSkipsDeadAddresses(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		cfg, start := f.config(), time.Now()
		cfg.Addrs = []string{"127.0.0.2:9", "127.0.0.3:9", "127.0.0.4:9", f.addr}
		cfg.RequestTimeout = 2 * time.Second
		c, err := client.Connect(testContext(t), cfg)
		must(t, err)
		if !testutil.OverTCP() { // a TCP dial is rejected at once
			testutil.ExpectElapsed(t, start, 3*nextAddressDelay)
		}
		must(t, c.Close())
	})
}

// Concurrent Close calls both wait for a dial in progress.
func TestConcurrentClientClose(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		release, connecting := make(chan struct{}), make(chan struct{}, 1)
		connections := 0
		c := f.connect(func(cfg *client.Config) {
			cfg.OnConnection = func(_ string, err error) {
				if err != nil {
					return
				}
				if connections++; connections == 2 {
					connecting <- struct{}{}
					<-release
				}
			}
		})
		f.disconnect()
		asked := make(chan error, 1)
		go func() {
			_, err := c.Shards(context.WithoutCancel(t.Context()), testStream)
			asked <- err
		}()
		<-connecting
		closeTwice(t, c.Close, release)
		<-asked
	})
}

// silentAddress returns an address that accepts TCP connections and datagrams, and never responds.
func silentAddress(t *testing.T) string {
	t.Helper()
	udp, tcp, err := transport.Listen(memnet.Context(t), "127.0.0.1:0", true)
	must(t, err)
	t.Cleanup(func() { _, _ = udp.Close(), tcp.Close() })
	return tcp.Addr().String()
}

// Connect times out if the server is unreachable or unresponsive.
func TestConnectTimeout(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		cfg := f.config()
		cfg.Addrs = []string{silentAddress(t)}
		start := time.Now()
		var connErr *client.ConnectionError
		if _, err := client.Connect(testContext(t), cfg); !errors.As(err, &connErr) || connErr.Addr != cfg.Addrs[0] {
			t.Errorf("got %v", err)
		}
		testutil.ExpectElapsed(t, start, dialTimeout)
		f.withLock(func() {
			f.onRequest = func(st *fakeStream, _ wire.Message) bool {
				<-st.conn.Context().Done()
				return true
			}
		})
		start = time.Now()
		short, cancel := context.WithTimeout(testContext(t), time.Second)
		defer cancel()
		if _, err := client.Connect(short, f.config()); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		testutil.ExpectElapsed(t, start, time.Second)
		// Only the second address is reachable, and Connect does not wait for the first to time out.
		f.withLock(func() { f.onRequest = nil })
		cfg.Addrs, start = append(cfg.Addrs, f.addr), time.Now()
		c, err := client.Connect(testContext(t), cfg)
		must(t, err)
		testutil.ExpectElapsed(t, start, nextAddressDelay)
		must(t, c.Close())
		must(t, c.Close())
		if _, err := c.Shards(testContext(t), testStream); !errors.Is(err, client.ErrClosed) {
			t.Errorf("after close: %v", err)
		}
		if _, err := c.NewPublisher(testStream, client.PublisherOptions{}); !errors.Is(err, client.ErrClosed) {
			t.Errorf("after close: %v", err)
		}
		if _, err := c.Subscribe(testContext(t), testStream, client.SubscribeOptions{}); !errors.Is(err, client.ErrClosed) {
			t.Errorf("after close: %v", err)
		}
	})
}

// The client fails over if its bootstrap server hangs, either before or after Connect.
func TestFailoverFromHungServer(t *testing.T) {
	t.Parallel()
	for _, connected := range []bool{false, true} {
		memnet.Run(t, fmt.Sprint(connected), func(t *testing.T) {
			first, second := newFakeServer(t, "n1"), newFakeServer(t, "n2")
			cfg := first.config()
			cfg.Addrs = []string{first.addr, second.addr}
			start := time.Now()
			if !connected {
				hangServer(t, first)
			}
			c, err := client.Connect(testContext(t), cfg)
			must(t, err)
			defer func() { must(t, c.Close()) }()
			if connected {
				hangServer(t, first)
			}
			_, err = c.Shards(testContext(t), client.Stream{Name: "other"})
			must(t, err)
			expectRetryAfter(t, start, dialTimeout)
		})
	}
}

func TestFailoverFromServerThatHangsAfterAuth(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		first, second := newFakeServer(t, "n1"), newFakeServer(t, "n2")
		first.onRequest = func(st *fakeStream, _ wire.Message) bool {
			<-st.conn.Context().Done()
			return true
		}
		start := time.Now()
		c := first.connect(func(cfg *client.Config) { cfg.Addrs = append(cfg.Addrs, second.addr) })
		_, err := c.Shards(testContext(t), testStream)
		must(t, err)
		expectRetryAfter(t, start, dialTimeout)
	})
}

// A publisher finds the only live server even if one attempt is too short to try them all.
func TestFailoverToLastLiveServer(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		fakes := make([]*fakeServer, 5)
		var addrs []string
		for i := range fakes {
			fakes[i] = newFakeServer(t, fmt.Sprint("n", i))
			addrs = append(addrs, fakes[i].addr)
		}
		c := fakes[0].connect(func(cfg *client.Config) { cfg.Addrs = addrs })
		ctx := testContext(t)
		// The fake servers do not share producer state.
		p, err := c.NewPublisher(testStream, client.PublisherOptions{Guarantee: client.AtLeastOnce})
		must(t, err)
		_, err = p.Publish(ctx, client.Record{Value: []byte("a")})
		must(t, err)
		for _, f := range fakes[:4] {
			f.disconnect()
			f.stopTCP()
			_ = f.tr.Close()
		}
		_, err = p.Publish(ctx, client.Record{Value: []byte("b")})
		must(t, err)
		if got := fakes[4].stored(); fmt.Sprint(got) != "[b]" {
			t.Errorf("stored %v", got)
		}
		must(t, p.Close(ctx))
	})
}

// Shard writers waiting for the same dead leader share one dial timeout.
func TestWritersShareDialFailure(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const shards = 100
		f, dead := newFakeServer(t, "n1"), silentAddress(t)
		f.shards = shards
		for i := range uint32(shards) {
			f.owners = append(f.owners, wire.ShardOwner{Shard: i, NodeID: "n2", Addr: dead})
		}
		c, start := f.connect(), time.Now()
		ctx := testContext(t)
		p, err := c.NewPublisher(testStream, client.PublisherOptions{})
		must(t, err)
		for i := range 1000 {
			must(t, p.PublishAsync(ctx, client.Record{Key: fmt.Append(nil, i)}, nil))
		}
		must(t, p.Close(ctx))
		expectRetryAfter(t, start, dialTimeout)
		if got := len(f.stored()); got != 1000 {
			t.Errorf("%d stored", got)
		}
	})
}

// Each record is stored and delivered exactly once, in order, while the server restarts.
func TestExactlyOnceAcrossRestarts(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		memnet.Of(t).SetLatency(time.Millisecond) // records must be in flight at each restart
		s := startServer(t)
		c := s.connect()
		ctx := testContext(t)
		stream := s.createStream("restarts", 2, true)
		sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.Earliest()})
		must(t, err)
		p, err := c.NewPublisher(stream, client.PublisherOptions{MaxBufferedBytes: 2000})
		must(t, err)
		const n, restarts = 600, 3
		var publishing sync.WaitGroup
		publishing.Go(func() {
			for i := range n {
				err := p.PublishAsync(ctx, client.Record{Key: fmt.Appendf(nil, "k%d", i%7), Value: fmt.Append(nil, i)},
					func(_ client.Ack, err error) {
						if err != nil {
							t.Errorf("record %d: %v", i, err)
						}
					})
				if err != nil {
					t.Errorf("record %d: %v", i, err)
					return
				}
			}
		})
		last := map[uint32]int{}
		next := map[uint32]int64{}
		for got := range n {
			if got%(n/(restarts+1)) == n/(restarts+1)-1 && got < n-1 {
				s.Restart()
			}
			e, err := sub.Next(ctx)
			must(t, err)
			var i int
			_, err = fmt.Sscan(string(e.Value), &i)
			must(t, err)
			if before, seen := last[e.Shard]; seen && i <= before || e.Offset != next[e.Shard] {
				t.Fatalf("shard %d: record %d at offset %d after %d, want offset %d", e.Shard, i, e.Offset, before,
					next[e.Shard])
			}
			last[e.Shard], next[e.Shard] = i, e.Offset+1
		}
		publishing.Wait()
		must(t, p.Close(ctx))
		positions := sub.Positions()
		must(t, sub.Close())

		// A new subscription resumes from the saved positions.
		p, err = c.NewPublisher(stream, client.PublisherOptions{})
		must(t, err)
		ack, err := p.Publish(ctx, client.Record{Key: []byte("k1"), Value: []byte("more")})
		must(t, err)
		sub, err = c.Subscribe(ctx, stream, client.SubscribeOptions{Offsets: positions})
		must(t, err)
		if e, err := sub.Next(ctx); err != nil || string(e.Value) != "more" || e.Offset != ack.Offset ||
			e.Shard != ack.Shard {
			t.Errorf("got %+v, %v; published at %+v", e, err, ack)
		}
		must(t, sub.Close())
		must(t, p.Close(ctx))
	})
}

func TestOversizedRecordsAndInvalidOptionsAreRejected(t *testing.T) {
	testutil.SlowWithRace(t)
	s := startServer(t)
	c := s.connect()
	ctx := testContext(t)
	stream := s.createStream("limits", 1, true)
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	if _, err := p.Publish(ctx, client.Record{Value: make([]byte, wire.DefaultMaxFrameBytes)}); !errors.Is(err,
		client.ErrTooLarge) {
		t.Errorf("got %v", err)
	}
	if _, err := p.Publish(ctx, client.Record{Key: make([]byte, 70_000)}); !errors.Is(err, client.ErrTooLarge) {
		t.Errorf("got %v", err)
	}
	big := make([]byte, 12_000_000)
	ack, err := p.Publish(ctx, client.Record{Value: big})
	must(t, err)
	sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.FromOffset(ack.Offset)})
	must(t, err)
	if e, err := sub.Next(ctx); err != nil || len(e.Value) != len(big) {
		t.Errorf("%d bytes, %v", len(e.Value), err)
	}
	must(t, sub.Close())
	must(t, p.Close(ctx))
	for _, o := range []client.PublisherOptions{
		{Ack: client.AckNone}, {Guarantee: 7}, {Partitioner: 3}, {MaxInFlight: -1}, {DeliveryTimeout: -1},
	} {
		if _, err := c.NewPublisher(stream, o); err == nil {
			t.Errorf("invalid options accepted: %+v", o)
		}
	}
	if _, err := c.NewPublisher(client.Stream{}, client.PublisherOptions{}); err == nil {
		t.Error("an empty stream name was accepted")
	}
	for _, o := range []client.SubscribeOptions{
		{Start: client.FromOffset(-1)},
		{Offsets: map[uint32]int64{0: -1}},
		{QueueCapacity: -1},
		{Shards: []uint32{0, 0}},
		{Shards: []uint32{9}},
	} {
		if _, err := c.Subscribe(ctx, stream, o); err == nil {
			t.Errorf("invalid options accepted: %+v", o)
		}
	}
	for _, change := range []func(*client.Config){
		func(c *client.Config) { c.Addrs = nil }, func(c *client.Config) { c.Token = nil }, func(c *client.Config) { c.CAFile = "/nowhere" },
		func(c *client.Config) { c.SubscriptionsPerConnection = 1000 }, func(c *client.Config) { c.BackoffMax = 1 }, func(c *client.Config) { c.Connections = -1 },
	} {
		cfg := s.ClientConfig()
		change(&cfg)
		if _, err := client.Connect(ctx, cfg); err == nil {
			t.Errorf("invalid options accepted: %+v", cfg)
		}
	}
}
