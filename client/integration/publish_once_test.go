package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestPublishOnceStoresARecordOnce(t *testing.T) {
	s := startServer(t)
	c, ctx := s.connect(), testContext(t)
	stream := s.createStream("once", 3, true)
	r := client.Record{Key: []byte("k"), Value: []byte("v"), Shard: new(uint32(2))}
	for _, duplicate := range []bool{false, true} {
		r.Headers = append(r.Headers, client.Header{Key: "felix-id", Value: []byte("forwarded")})
		want := client.OnceAck{Ack: client.Ack{Shard: 2}, Duplicate: duplicate}
		if ack, err := c.PublishOnce(ctx, stream, "a", r); err != nil || ack != want {
			t.Errorf("got %+v, %v; want %+v", ack, err, want)
		}
	}
	r.Value = nil
	for id, want := range map[string]error{
		"a": client.ErrIDReused, "": client.ErrInvalidRequest, strings.Repeat("x", 256): client.ErrInvalidRequest,
	} {
		if _, err := c.PublishOnce(ctx, stream, id, r); !errors.Is(err, want) || errors.Is(err, client.ErrIDReused) != (id == "a") {
			t.Errorf("%.8q: got %v, want %v", id, err, want)
		}
	}
	if _, err := c.PublishOnce(ctx, stream, "b", client.Record{Value: make([]byte, 13<<20)}); !errors.Is(err, client.ErrTooLarge) {
		t.Errorf("got %v", err)
	}
	if ack, err := c.PublishOnce(ctx, stream, strings.Repeat("x", 255), r); err != nil || ack.Offset != 1 {
		t.Errorf("got %+v, %v", ack, err)
	}
}

func TestConcurrentCallsOfPublishOnceGetTheirOwnResults(t *testing.T) {
	s := startServer(t)
	c, ctx := s.connect(), testContext(t)
	stream := s.createStream("once", 1, true)
	const callers = 200
	var offsets [2][callers]int64
	for round := range offsets {
		var wg sync.WaitGroup
		for i := range callers {
			wg.Go(func() {
				// A rejection is known before the earlier records are committed, and must not overtake their responses.
				r := client.Record{Headers: make([]client.Header, i%2*wire.MaxHeaders)}
				ack, err := c.PublishOnce(ctx, stream, strconv.Itoa(i), r)
				if offsets[round][i] = ack.Offset; (err != nil) != (i%2 == 1) || ack.Duplicate != (err == nil && round == 1) {
					t.Errorf("round %d, call %d: got %+v, %v", round, i, ack, err)
				}
			})
		}
		wg.Wait()
	}
	if offsets[0] != offsets[1] {
		t.Errorf("got the offsets %v", offsets)
	}
}

// servePublishOnce makes f accept IDs. It disconnects the first request, after adding shards, and passes the others to
// respond.
func servePublishOnce(f *fakeServer, window time.Duration, respond func(first, m *wire.PublishOnce) wire.Message) {
	var first *wire.PublishOnce
	f.onRequest = func(st *fakeStream, m wire.Message) bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		switch m := m.(type) {
		case *wire.StreamShards:
			st.send(&wire.StreamShardsView{Shards: f.shards, RequestID: m.RequestID, IDWindowMillis: uint64(window.Milliseconds())})
		case *wire.PublishOnce:
			if first != nil {
				st.send(respond(first, m))
				break
			}
			first, f.shards = m, 64
			_ = st.conn.CloseWithError(7, "cut")
		default:
			return false
		}
		return true
	}
}

func TestPublishOnceRetriesAnUnknownOutcomeOnTheSameShard(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		servePublishOnce(f, time.Hour, func(first, m *wire.PublishOnce) wire.Message {
			if m.Shard != first.Shard || m.Shards.Set || !first.Shards.Set {
				t.Errorf("got %+v after %+v", m, first)
			}
			return &wire.PublishOnceOK{RequestID: m.RequestID, Results: []wire.OnceResult{{Offset: 7, Duplicate: true}}}
		})
		if ack, err := f.connect().PublishOnce(testContext(t), testStream, "b", client.Record{}); err != nil || ack.Offset != 7 {
			t.Errorf("got %+v, %v", ack, err)
		}
	})
}

func TestPublishOnceStopsAfterHalfTheWindow(t *testing.T) {
	for _, window := range []time.Duration{0, 4 * time.Second} {
		memnet.Run(t, window.String(), func(t *testing.T) {
			f := newFakeServer(t, "n1")
			servePublishOnce(f, window, func(_, _ *wire.PublishOnce) wire.Message {
				return &wire.Error{Failure: wire.Failure{Message: "busy", Code: "overloaded", Retry: "retry_after"}}
			})
			c, start := f.connect(), time.Now()
			_, err := c.PublishOnce(testContext(t), testStream, "a", client.Record{})
			if took := time.Since(start); !errors.Is(err, client.ErrOutcomeUnknown) || took.Round(time.Second) != window/2 {
				t.Errorf("got %v after %v", err, took)
			}
		})
	}
}

func TestConcurrentCallsOfPublishOnceSucceedOrFailSeparately(t *testing.T) {
	s, ctx := startServer(t), testContext(t)
	c, stream := s.connect(), s.CreateStream("orders", 2)
	must(t, errorOf(c.PublishOnce(ctx, stream, "taken", client.Record{Value: []byte("first")})))
	const callers = 600
	acks, errs := make([]client.OnceAck, callers), make([]error, callers)
	var wg sync.WaitGroup
	for i := range callers {
		// Two callers share each ID. Among them are reuses, and records for which the server rejects a whole request.
		id, r := fmt.Sprint("id", i/2), client.Record{Value: fmt.Append(nil, i/2)}
		switch i % 100 {
		case 10, 11:
			id = "taken"
		case 50, 51:
			r.DeliverAt = time.Now().AddDate(1, 0, 0)
		}
		wg.Go(func() { acks[i], errs[i] = c.PublishOnce(ctx, stream, id, r) })
	}
	wg.Wait()
	for i := 0; i < callers; i += 2 {
		want := map[int]error{10: client.ErrIDReused, 50: client.ErrInvalidRequest}[i%100]
		if !errors.Is(errs[i], want) || !errors.Is(errs[i+1], want) {
			t.Fatalf("caller %d: got %v, want %v", i, errs[i:i+2], want)
		}
		if want != nil {
			continue
		}
		a, b := acks[i], acks[i+1]
		page, err := c.Read(ctx, stream, a.Shard, client.ReadOptions{From: a.Offset, To: a.Offset + 1})
		must(t, err)
		if a.Ack != b.Ack || a.Duplicate == b.Duplicate || string(page.Records[0].Value) != fmt.Sprint(i/2) {
			t.Fatalf("caller %d: got %+v and %+v, with the value %s", i, a, b, page.Records[0].Value)
		}
	}
}

func TestPublishOnceSharesARequestButOmitsCallersThatGaveUp(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f, ctx := newFakeServer(t, "n1"), testContext(t)
		release, sizes := make(chan struct{}), make(chan int, 100)
		f.onRequest = func(st *fakeStream, m wire.Message) bool {
			once, ok := m.(*wire.PublishOnce)
			if ok {
				<-release
				sizes <- len(once.IDs)
				st.send(&wire.PublishOnceOK{RequestID: once.RequestID, Results: make([]wire.OnceResult, len(once.IDs))})
			}
			return ok
		}
		c, record := f.connect(), client.Record{Shard: new(uint32(0))}
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() { must(t, errorOf(c.PublishOnce(ctx, testStream, "waits", record))) })
		}
		time.Sleep(time.Second)
		impatient, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := c.PublishOnce(impatient, testStream, "gives up", record); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		close(release)
		wg.Wait()
		close(sizes)
		var got []int
		for n := range sizes {
			got = append(got, n)
		}
		if slices.Sort(got); !slices.Equal(got, []int{1, 1, 1, 1, 6}) {
			t.Errorf("got requests with %v records", got)
		}
	})
}

func TestPublishOnceDoesNotTakeTheCauseOfItsContextForARejection(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.onRequest = func(_ *fakeStream, m wire.Message) bool {
			_, unanswered := m.(*wire.PublishOnce)
			return unanswered
		}
		c := f.connect()
		ctx, cancel := context.WithCancelCause(testContext(t))
		var wg sync.WaitGroup
		for range 10 { // some have a request of their own, and the others wait to share one
			wg.Go(func() {
				_, err := c.PublishOnce(ctx, testStream, "a", client.Record{Shard: new(uint32(0))})
				if !errors.Is(err, client.ErrOutcomeUnknown) {
					t.Errorf("got %v", err)
				}
			})
		}
		time.Sleep(time.Second)
		cancel(client.ErrInvalidRequest)
		wg.Wait()
	})
}
