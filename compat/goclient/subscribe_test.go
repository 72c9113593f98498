package goclient

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/client"
)

func TestSubscribeToQueue(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{native: map[string]any{"kind": "Queue"}})
		s.publish(t, name, nil, "0", "1")
		wantSequence(t, readN(s.subscribe(t, name, 0, fromEarliest), 2), 0)
	})
}

func TestAllSubscribersSeeSameOrder(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{})
		const writers, readers, n = 8, 4, 200
		var live []reader
		for range readers {
			live = append(live, s.subscribe(t, name, 0, fromLatest))
		}
		var wg sync.WaitGroup
		for i := range writers {
			w := s.writer(t, name)
			wg.Go(func() {
				for j := range n {
					w.send(nil, fmt.Sprintf("%d %d", i, j), nil)
				}
				w.flush()
			})
		}
		all := readN(live[0], writers*n)
		wg.Wait()
		for i, r := range append(live[1:], s.subscribe(t, name, 0, fromEarliest)) {
			if got := readN(r, writers*n); !slices.EqualFunc(got, all, func(a, b record) bool { return a.offset == b.offset && a.value == b.value }) {
				t.Errorf("reader %d saw a different order", i+1)
			}
		}
		last := make([]int, writers)
		for i, r := range all {
			var w, j int
			_, err := fmt.Sscan(r.value, &w, &j)
			must(t, err)
			if r.offset != int64(i) || j != last[w] {
				t.Fatalf("got %+v at position %d, want record %d of writer %d", r, i, last[w], w)
			}
			last[w]++
		}
	})
}

func TestReplayContinuesIntoLiveRecords(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{})
		w := s.writer(t, name)
		for i := range 100 {
			w.send(nil, fmt.Sprint(i), nil)
		}
		w.flush()
		var wg sync.WaitGroup
		wg.Go(func() {
			for i := 100; i < 2000; i++ {
				w.send(nil, fmt.Sprint(i), nil)
			}
		})
		wantSequence(t, readN(s.subscribe(t, name, 0, 40), 1960), 40)
		wg.Wait()
		w.flush()
	})
}

func TestSubscribeFromLatest(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{})
		s.publish(t, name, nil, "0", "1", "2")
		r := s.subscribe(t, name, 0, fromLatest)
		s.publish(t, name, nil, "3")
		wantSequence(t, []record{r.next()}, 3)
	})
}

func TestSubscribeAfterDeleteRecords(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{})
		values := make([]string, 100)
		for i := range values {
			values[i] = fmt.Sprint(i)
		}
		s.publish(t, name, nil, values...)
		adm := kadm.NewClient(shared.dialKafka(t))
		deleted, err := adm.DeleteRecords(timeoutContext(t), kadm.Offsets{name: {0: kadm.Offset{Topic: name, At: 50}}})
		must(t, err)
		must(t, deleted.Error())
		if start, end := s.bounds(t, name, 0); start != 50 || end != 100 {
			t.Errorf("bounds %d, %d", start, end)
		}
		wantSequence(t, readN(s.subscribe(t, name, 0, fromEarliest), 50), 50)
		n, ok := s.(*nativeClient)
		if !ok {
			return
		}
		for at, want := range map[int64]client.CursorError{
			10:  {Reason: client.TooOld, Requested: 10, Available: 50},
			101: {Reason: client.InFuture, Requested: 101, Available: 100},
		} {
			_, err := n.c.Subscribe(timeoutContext(t), stream(name), client.SubscribeOptions{Start: client.FromOffset(at)})
			var cursor *client.CursorError
			if !errors.As(err, &cursor) || *cursor != want {
				t.Errorf("from %d: %v", at, err)
			}
		}
	})
}

func TestEphemeralReplay(t *testing.T) {
	s := newNativeClient(t, shared)
	name := shared.createStream(t, streamConfig{ephemeral: true})
	s.publish(t, name, nil, "a", "b")
	for _, want := range []string{"a", "b"} {
		r := s.subscribe(t, name, 0, fromEarliest)
		if got := r.next(); got.value != "a" || got.offset != client.NoOffset {
			t.Errorf("got %+v", got)
		}
		if got := r.next(); got.value != "b" {
			t.Errorf("got %+v, want %s", got, want)
		}
	}
}

func TestStalledSubscriberGetsLaggedError(t *testing.T) {
	n := newNativeClient(t, shared, func(c *client.Config) { c.StreamWindowBytes = 1 << 14 })
	name := shared.createStream(t, streamConfig{})
	sub, err := n.c.Subscribe(timeoutContext(t), stream(name), client.SubscribeOptions{QueueCapacity: 2, ReportLag: true})
	must(t, err)
	defer func() { must(t, sub.Close()) }()
	p := n.publisher(t, name, client.PublisherOptions{MaxBatchRecords: 1})
	// The server reports lag only to a subscriber that has stalled completely. A subscriber that is still
	// replaying the log cannot lag, so this may take several rounds.
	const records = 200
	next, notified := int64(0), false
	for end := int64(records); !notified; end += records {
		for range records {
			must(t, p.PublishAsync(t.Context(), client.Record{Value: make([]byte, 2000)}, nil))
		}
		must(t, p.Flush(timeoutContext(t)))
		awaitDropping(t, n.c, name, 10*time.Second)
		for next < end {
			e, err := sub.Next(timeoutContext(t))
			var lagged *client.LaggedError
			if errors.As(err, &lagged) && lagged.ResumeFrom == next {
				notified = true
				continue
			}
			must(t, err)
			if e.Offset != next {
				t.Fatalf("offset %d, want %d", e.Offset, next)
			}
			next++
		}
		if !notified && end > 10*records {
			t.Fatal("the subscriber never received a LaggedError")
		}
	}
}

func TestStalledEphemeralSubscriberSkipsRecords(t *testing.T) {
	n := newNativeClient(t, shared, func(c *client.Config) { c.StreamWindowBytes = 1 << 14 })
	name := shared.createStream(t, streamConfig{ephemeral: true})
	sub, err := n.c.Subscribe(timeoutContext(t), stream(name), client.SubscribeOptions{QueueCapacity: 2})
	must(t, err)
	defer func() { must(t, sub.Close()) }()
	p := n.publisher(t, name, client.PublisherOptions{MaxBatchRecords: 1})
	const missed = 200
	for i := range missed {
		_, err := p.Publish(timeoutContext(t), client.Record{Value: fmt.Appendf(nil, "%d %02000d", i, 0)})
		must(t, err)
	}
	awaitDropping(t, n.c, name, callTimeout)
	// The subscription continues with newer records, in order and without an error.
	for i, last := missed, -1; last < missed; i++ {
		_, err := p.Publish(timeoutContext(t), client.Record{Value: fmt.Appendf(nil, "%d", i)})
		must(t, err)
		e, err := sub.Next(timeoutContext(t))
		must(t, err)
		var at int
		_, err = fmt.Sscan(string(e.Value), &at)
		must(t, err)
		if at <= last {
			t.Fatalf("received record %d after %d", at, last)
		}
		last = at
	}
}

func TestThousandSubscriptions(t *testing.T) {
	s := newNativeClient(t, shared)
	name := shared.createStream(t, streamConfig{})
	all := make([]reader, 1000)
	for i := range all {
		all[i] = s.subscribe(t, name, 0, fromLatest)
	}
	s.publish(t, name, nil, "0")
	for _, r := range all {
		wantSequence(t, []record{r.next()}, 0)
	}
}

func TestQueueCapacityIsCapped(t *testing.T) {
	s := newNativeClient(t, shared)
	name := shared.createStream(t, streamConfig{})
	sub, err := s.c.Subscribe(timeoutContext(t), stream(name), client.SubscribeOptions{QueueCapacity: 100_000})
	must(t, err)
	if got := sub.Shards()[0].QueueCapacity; got != 4096 {
		t.Errorf("QueueCapacity = %d, want 4096", got)
	}
	must(t, sub.Close())
}

func TestLiveAndReplayedTimestampsMatch(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{})
		live := s.subscribe(t, name, 0, fromLatest)
		for i := range 5 {
			s.publish(t, name, nil, fmt.Sprint(i))
		}
		first := readN(live, 5)
		for i, r := range readN(s.subscribe(t, name, 0, fromEarliest), 5) {
			if !r.at.Equal(first[i].at) || r.at.IsZero() {
				t.Errorf("record %d: written at %v live and %v replayed", i, first[i].at, r.at)
			}
		}
	})
}

// awaitDropping waits until the server drops events for a subscriber of the stream, or until timeout.
func awaitDropping(t *testing.T, c *client.Client, name string, timeout time.Duration) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for began := time.Now(); time.Since(began) < timeout; <-tick.C {
		for _, err := range c.Subscriptions(timeoutContext(t), "", client.SubscriptionFilter{Stream: name, Dropping: true}) {
			must(t, err)
			return
		}
	}
}
