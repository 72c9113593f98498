package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// scriptSubscribes handles the ith subscribe request with the ith step, repeating the last step. It returns the list
// in which it records the requested start positions.
func (f *fakeServer) scriptSubscribes(steps ...func(st *fakeStream, m *wire.Subscribe)) *[]wire.Start {
	var starts []wire.Start
	f.mu.Lock()
	defer f.mu.Unlock()
	f.onRequest = func(st *fakeStream, m wire.Message) bool {
		s, ok := m.(*wire.Subscribe)
		if !ok {
			return false
		}
		f.mu.Lock()
		step := steps[min(len(starts), len(steps)-1)]
		starts = append(starts, s.Start)
		f.mu.Unlock()
		step(st, s)
		return true
	}
	return &starts
}

// acceptDurable accepts a subscribe request for a durable shard with ten records, and returns the event stream and
// start offset.
func acceptDurable(st *fakeStream, m *wire.Subscribe) (*fakeEventStream, uint64) {
	start := m.Start.Offset
	if m.Start.Kind == wire.StartLatest {
		start = 10
	}
	return st.acceptSubscribe(m, wire.Some(start), wire.Some[uint64](10)), start
}

// collect reads n events and returns them along with any errors in between.
func collect(t *testing.T, s *client.Subscription, n int) (events []client.Event, errs []error) {
	t.Helper()
	ctx := testContext(t)
	for len(events) < n {
		e, err := s.Next(ctx)
		if err != nil {
			errs = append(errs, err)
			if len(errs) > 20 {
				t.Fatalf("too many errors: %v", errs)
			}
			continue
		}
		events = append(events, e)
	}
	return events, errs
}

func readUntilError(t *testing.T, s *client.Subscription) (events []client.Event, err error) {
	t.Helper()
	ctx := testContext(t)
	for {
		e, err := s.Next(ctx)
		if err != nil {
			again, repeated := s.Next(ctx)
			if repeated == nil || repeated.Error() != err.Error() {
				t.Errorf("Next after a terminal error = %v, %v", again, repeated)
			}
			return events, err
		}
		events = append(events, e)
	}
}

func TestSubscriptionTerminalErrors(t *testing.T) {
	trimmed := func(st *fakeStream, m *wire.Subscribe) {
		st.send(&wire.SubscribeCursorError{Reason: wire.CursorTooOld, Requested: m.Start.Offset, Available: 50})
	}
	forbidden := func(st *fakeStream, _ *wire.Subscribe) {
		st.send(&wire.Error{Failure: wire.Failure{Message: "no", Code: "forbidden", Retry: "fatal"}})
	}
	cut := func(st *fakeStream, m *wire.Subscribe) {
		e, at := acceptDurable(st, m)
		e.send(at, 0, numberStrings(int(at), 1)...)
		e.sendAndClose(&wire.SubscriptionLagged{SubscriptionID: e.id, ResumeFrom: at + 1})
	}
	for _, tc := range []struct {
		name  string
		steps []func(*fakeStream, *wire.Subscribe)
		early bool // Subscribe itself fails
		check func(error) bool
	}{
		{"too_old_on_subscribe", []func(*fakeStream, *wire.Subscribe){trimmed}, true, func(err error) bool {
			var cursor *client.CursorError
			return errors.As(err, &cursor) && *cursor == client.CursorError{
				Reason: client.TooOld, Requested: 0,
				Available: 50,
			}
		}},
		{"too_old_later", []func(*fakeStream, *wire.Subscribe){cut, trimmed}, false, func(err error) bool {
			var cursor *client.CursorError
			return errors.As(err, &cursor) && *cursor == client.CursorError{
				Reason: client.TooOld, Requested: 1,
				Available: 50,
			}
		}},
		{"forbidden_on_subscribe", []func(*fakeStream, *wire.Subscribe){forbidden}, true, func(err error) bool { return errors.Is(err, client.ErrForbidden) }},
		{"forbidden_later", []func(*fakeStream, *wire.Subscribe){cut, forbidden}, false, func(err error) bool { return errors.Is(err, client.ErrForbidden) }},
		{"graceful_end", []func(*fakeStream, *wire.Subscribe){func(st *fakeStream, m *wire.Subscribe) {
			e, at := acceptDurable(st, m)
			e.send(at, 0, "0")
			_ = e.q.Close()
		}}, false, func(err error) bool { return errors.Is(err, io.EOF) }},
	} {
		memnet.Run(t, tc.name, func(t *testing.T) {
			f := newFakeServer(t, "n1")
			f.scriptSubscribes(tc.steps...)
			c := f.connect()
			s, err := c.Subscribe(testContext(t), testStream,
				client.SubscribeOptions{Start: client.FromOffset(0)})
			if tc.early {
				if !tc.check(err) {
					t.Errorf("got %v", err)
				}
				return
			}
			must(t, err)
			events, err := readUntilError(t, s)
			if len(events) != 1 || !tc.check(err) {
				t.Errorf("%d events, then %v", len(events), err)
			}
			must(t, s.Close())
		})
	}
}

// Subscribe fails if any one shard cannot be subscribed.
func TestSubscribeAllOrNothing(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.shards = 4
		f.onRequest = func(st *fakeStream, m wire.Message) bool {
			s, ok := m.(*wire.Subscribe)
			switch {
			case !ok:
				return false
			case s.Shard == 2:
				st.send(&wire.Error{Failure: wire.Failure{Message: "no", Code: "forbidden", Retry: "fatal"}})
			default:
				acceptDurable(st, s)
			}
			return true
		}
		c := f.connect()
		if _, err := c.Subscribe(testContext(t), testStream, client.SubscribeOptions{}); !errors.Is(err,
			client.ErrForbidden) {
			t.Errorf("got %v", err)
		}
		s, err := c.Subscribe(testContext(t), testStream, client.SubscribeOptions{Shards: []uint32{0, 1, 3}})
		must(t, err)
		if got := s.Shards(); len(got) != 3 || got[2].Shard != 3 {
			t.Errorf("shards %v", got)
		}
		short, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := s.Next(short); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
		must(t, s.Close())
		must(t, s.Close())
		if _, err := s.Next(testContext(t)); !errors.Is(err, client.ErrClosed) {
			t.Errorf("after close: %v", err)
		}
	})
}

func TestRequestTimeoutEndsUnansweredSubscribe(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.scriptSubscribes(func(*fakeStream, *wire.Subscribe) { <-t.Context().Done() })
		c, ctx, start := f.connect(), testContext(t), time.Now()
		_, err := c.Subscribe(ctx, testStream, client.SubscribeOptions{Shards: []uint32{0}})
		testutil.ExpectElapsed(t, start, requestTimeout)
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			t.Errorf("got %v; the caller's context: %v", err, ctx.Err())
		}
	})
}

func TestSubscribeTimeoutWrapsLastError(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		ctx, expire := context.WithCancelCause(testContext(t))
		defer expire(nil)
		f.scriptSubscribes(func(st *fakeStream, _ *wire.Subscribe) {
			st.send(&wire.Error{Failure: wire.Failure{Message: "full", Code: "overloaded", Retry: "retry_after"}})
		}, func(*fakeStream, *wire.Subscribe) {
			expire(context.DeadlineExceeded)
			<-t.Context().Done() // the retry gets no response
		})
		_, err := f.connect().Subscribe(ctx, testStream, client.SubscribeOptions{Shards: []uint32{0}})
		if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, client.ErrOverloaded) {
			t.Errorf("got %v", err)
		}
	})
}

// A reset discards unread data, so the client may never see the first frame of an event stream.
func TestSubscriptionOutlastsEventStreamsThatAreResetAtOnce(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f, recovery := newFakeServer(t, "n1"), time.Now().Add(4*requestTimeout)
		f.scriptSubscribes(func(st *fakeStream, m *wire.Subscribe) {
			if time.Now().After(recovery) {
				events := st.acceptSubscribe(m, wire.Some(m.Start.Offset), wire.Some[uint64](10))
				events.send(m.Start.Offset, 0, "first")
				return
			}
			if q, err := st.conn.OpenUniStream(); err == nil {
				q.CancelWrite(0)
			}
			at := wire.Some[uint64](7)
			st.send(&wire.Subscribed{SubscriptionID: m.SubscriptionID.Value, StartOffset: at, LiveOffset: at})
		})
		s, err := f.connect().Subscribe(testContext(t), testStream, client.SubscribeOptions{Shards: []uint32{0}})
		must(t, err)
		defer s.Close()
		if events, errs := collect(t, s, 1); events[0].Offset != 7 || len(errs) > 0 {
			t.Errorf("got %+v, %v; want the event at the offset of the first response", events, errs)
		}
	})
}

// A subscription to a deleted stream fails with ErrNotFound after one five-second grace period.
func TestDeletedStream(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.scriptSubscribes(func(st *fakeStream, m *wire.Subscribe) {
			e, at := acceptDurable(st, m)
			e.send(at, 0, "0")
			f.withLock(func() { f.shards = 0 })
			e.sendAndClose(&wire.ShardMoved{SubscriptionID: e.id, NodeID: "n2"})
		})
		s, err := f.connect().Subscribe(testContext(t), testStream, client.SubscribeOptions{Start: client.Earliest()})
		must(t, err)
		defer func() { must(t, s.Close()) }()
		start := time.Now()
		events, err := readUntilError(t, s)
		if elapsed := time.Since(start); len(events) != 1 || !errors.Is(err, client.ErrNotFound) ||
			elapsed < notFoundGrace || elapsed > notFoundGrace+2*time.Second { // plus at most one backoff
			t.Errorf("%d events, then %v after %v", len(events), err, elapsed)
		}
	})
}

// waitForDrops reports whether the server drops events for a subscriber of the stream within 10 seconds.
func waitForDrops(t *testing.T, c *client.Client, name string) bool {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for start := time.Now(); time.Since(start) < 10*time.Second; <-tick.C {
		for _, err := range c.Subscriptions(testContext(t), "", client.SubscriptionFilter{Stream: name, Dropping: true}) {
			must(t, err)
			return true
		}
	}
	return false
}

func TestStartPositions(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s := startServer(t)
		c := s.connect()
		ctx := testContext(t)
		stream := s.createStream("starts", 1, true)
		p, err := c.NewPublisher(stream, client.PublisherOptions{})
		must(t, err)
		publish := func(from, n int) {
			for i := from; i < from+n; i++ {
				_, err := p.Publish(ctx, client.Record{Value: []byte(recordValue(i))})
				must(t, err)
			}
		}
		publish(0, 5)
		// Timestamps have millisecond precision, so write the next records in a later millisecond.
		page, err := c.Read(ctx, stream, 0, client.ReadOptions{From: 4})
		must(t, err)
		middle := page.Records[0].Time.Add(time.Millisecond)
		time.Sleep(time.Second)
		publish(5, 5)
		open := map[string]*client.Subscription{}
		first := map[string]int{
			"earliest": 0, "offset": 3, "end": 10, "latest": 10, "since": 5, "since_the_beginning": 0,
			"since_tomorrow": 10,
		}
		for name, start := range map[string]client.Start{
			"earliest": client.Earliest(), "offset": client.FromOffset(3), "end": client.FromOffset(10),
			"latest": client.Latest(),
			"since":  client.Since(middle), "since_the_beginning": client.Since(time.Unix(0, 0)),
			"since_tomorrow": client.Since(time.Now().Add(24 * time.Hour)),
		} {
			sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{
				Start: start, Timestamps: name == "since",
				QueueCapacity: 100,
			})
			must(t, err)
			state := sub.Shards()[0]
			if !state.Durable || state.Start != int64(first[name]) || state.Live != 10 || state.Next != state.Start ||
				state.QueueCapacity != 100 {
				t.Errorf("%s: %+v", name, state)
			}
			open[name] = sub
		}
		publish(10, 3)
		for name, sub := range open {
			for i := first[name]; i < 13; i++ {
				e, err := sub.Next(ctx)
				must(t, err)
				if e.Offset != int64(i) || string(e.Value) != recordValue(i) {
					t.Errorf("%s: got %+v, want record %d", name, e, i)
				}
				if name == "since" && (e.Time.Before(middle) || e.Time.After(time.Now())) {
					t.Errorf("written at %v", e.Time)
				}
			}
			must(t, sub.Close())
		}
		must(t, p.Close(ctx))
		var cursor *client.CursorError
		_, err = c.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.FromOffset(14)})
		if !errors.As(err, &cursor) || cursor.Reason != client.InFuture || cursor.Available != 13 {
			t.Errorf("past the end: %v", err)
		}
	})
}

// A slow subscriber gets a LaggedError, if ReportLag is set, and still receives every record once.
func TestSlowSubscriber(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	for _, follow := range []bool{false, true} {
		memnet.Run(t, fmt.Sprint(follow), func(t *testing.T) {
			s := startServer(t)
			c := s.connect(func(cfg *client.Config) { cfg.StreamWindowBytes = 1 << 14 })
			ctx := testContext(t)
			stream := s.createStream("slow", 1, true)
			sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{QueueCapacity: 4, ReportLag: !follow})
			must(t, err)
			p, err := c.NewPublisher(stream, client.PublisherOptions{MaxBatchRecords: 1})
			must(t, err)
			// The server drops events only for a live subscriber that has stalled. A subscriber that is still
			// replaying the log never lags, so several rounds may be needed.
			const n, rounds = 200, 10
			value := make([]byte, 2000)
			next, lags, stalled := int64(0), 0, false
			for round := 1; round <= rounds && !stalled; round++ {
				for range n {
					must(t, p.PublishAsync(ctx, client.Record{Value: value}, nil))
				}
				must(t, p.Flush(ctx))
				stalled = waitForDrops(t, c, stream.Name)
				for next < int64(round*n) {
					e, err := sub.Next(ctx)
					var lag *client.LaggedError
					if errors.As(err, &lag) {
						if lag.ResumeFrom != next {
							t.Errorf("ResumeFrom = %d, want %d", lag.ResumeFrom, next)
						}
						lags++
						continue
					}
					must(t, err)
					if e.Offset != next {
						t.Fatalf("offset %d, want %d", e.Offset, next)
					}
					next++
				}
			}
			if !stalled || lags == 0 != follow {
				t.Errorf("stalled: %v, got %d LaggedErrors", stalled, lags)
			}
			must(t, p.Close(ctx))
			must(t, sub.Close())
		})
	}
}

// Unread subscriptions do not block another one on the same connection.
func TestStalledSubscriptionsDoNotBlockOthers(t *testing.T) {
	s := startServer(t)
	c := s.connect(func(cfg *client.Config) { cfg.StreamWindowBytes = 1 << 16 })
	ctx := testContext(t)
	stream := s.createStream("neighbours", 1, true)
	var stalled []*client.Subscription
	for range 20 {
		sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
		must(t, err)
		stalled = append(stalled, sub)
	}
	sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
	must(t, err)
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	const n = 3000
	value := make([]byte, 1000) // 3 MB: many windows
	var publishing sync.WaitGroup
	publishing.Go(func() {
		for range n {
			if err := p.PublishAsync(ctx, client.Record{Value: value}, nil); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for next := int64(0); next < n; {
		e, err := sub.Next(ctx)
		var lag *client.LaggedError
		if errors.As(err, &lag) {
			continue // a slow machine can overflow the server's queue
		}
		must(t, err)
		if e.Offset != next {
			t.Fatalf("offset %d, want %d", e.Offset, next)
		}
		next++
	}
	publishing.Wait()
	must(t, p.Close(ctx))
	for _, sub := range append(stalled, sub) {
		must(t, sub.Close())
	}
}

func TestSubscriptionsSpanConnections(t *testing.T) {
	s := startServer(t)
	c := s.connect(func(cfg *client.Config) { cfg.SubscriptionsPerConnection = 3 })
	ctx := testContext(t)
	stream := s.createStream("many", 10, true)
	sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{ReuseBuffers: true})
	must(t, err)
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	seen := map[uint32]bool{}
	for i := 0; len(seen) < 10; i++ {
		ack, err := p.Publish(ctx, client.Record{Key: fmt.Append(nil, i), Value: fmt.Append(nil, i)})
		must(t, err)
		batch, err := sub.NextBatch(ctx)
		must(t, err)
		if len(batch) != 1 || batch[0].Shard != ack.Shard || batch[0].Offset != ack.Offset ||
			string(batch[0].Value) != fmt.Sprint(i) {
			t.Fatalf("record %d published at %+v was delivered as %+v", i, ack, batch)
		}
		seen[ack.Shard] = true
	}
	must(t, p.Close(ctx))
	must(t, sub.Close())
}

// A subscription ends with ErrReplaced if its stream is recreated, whether or not its offset exists in the new
// stream.
func TestReplacedStream(t *testing.T) {
	s := startServer(t)
	ctx := testContext(t)
	for name, records := range map[string]int{"shorter": 2, "longer": 8} {
		t.Run(name, func(t *testing.T) {
			stream := s.createStream(name, 1, true)
			writer := s.connect()
			publish := func(n int) {
				p, err := writer.NewPublisher(stream, client.PublisherOptions{})
				must(t, err)
				for i := range n {
					_, err := p.Publish(ctx, client.Record{Value: []byte(recordValue(i))})
					must(t, err)
				}
				must(t, p.Close(ctx))
			}
			publish(5)
			var streams sync.Mutex // held to keep the reader from resubscribing
			reader := s.connect(func(cfg *client.Config) {
				token := cfg.Token
				cfg.Token = client.TokenFunc(func(ctx context.Context) (string, error) {
					streams.Lock()
					defer streams.Unlock()
					return token.Token(ctx)
				})
			})
			sub, err := reader.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.Earliest()})
			must(t, err)
			defer func() { must(t, sub.Close()) }()
			readValues(t, sub, 5)
			streams.Lock()
			s.deleteStream(name)
			s.createStream(name, 1, true)
			publish(records)
			streams.Unlock()
			if events, err := readUntilError(t, sub); len(events) != 0 || !errors.Is(err, client.ErrReplaced) ||
				!errors.Is(err, client.ErrNotFound) {
				t.Errorf("%d events, then %v", len(events), err)
			}
		})
	}
}

func TestSubscriptionToAllShardsReadsAddedOnesFromTheirStart(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		accept := func(st *fakeStream, m *wire.Subscribe) {
			if e, start := acceptDurable(st, m); m.Shard == 1 {
				e.send(start, 0, "added")
			}
		}
		unknownShard := func(st *fakeStream, _ *wire.Subscribe) {
			st.send(&wire.Error{Failure: wire.Failure{Message: "no such shard", Code: "invalid_request", Retry: "fatal"}})
		}
		starts := f.scriptSubscribes(accept, accept, unknownShard, accept)
		c := f.connect()
		all, err := c.Subscribe(testContext(t), testStream, client.SubscribeOptions{})
		must(t, err)
		one, err := c.Subscribe(testContext(t), testStream, client.SubscribeOptions{Shards: []uint32{0}})
		must(t, err)
		f.withLock(func() { f.shards = 2 })
		time.Sleep(shardCheckInterval) // fake time
		if events, errs := collect(t, all, 1); events[0].Shard != 1 || events[0].Offset != 0 || len(errs) > 0 {
			t.Errorf("got %+v, %v, want the first record of shard 1", events, errs)
		}
		time.Sleep(2 * shardCheckInterval)
		if next := all.Positions()[1]; next != 1 || len(all.Shards()) != 2 || len(one.Shards()) != 1 {
			t.Errorf("position %d, shards %v and %v", next, all.Shards(), one.Shards())
		}
		f.withLock(func() {
			if len(*starts) != 4 || (*starts)[3].Kind != wire.StartEarliest {
				t.Errorf("subscribed at %v, want the added shard twice, at its earliest offset", *starts)
			}
		})
		resumed, err := c.Subscribe(testContext(t), testStream, client.SubscribeOptions{Offsets: map[uint32]int64{0: 10}})
		must(t, err)
		if start := resumed.Shards()[1].Start; start != 0 {
			t.Errorf("a shard without a saved offset starts at %d", start)
		}
	})
}
