package integration

import (
	"errors"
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
			return &wire.PublishOnceOK{RequestID: m.RequestID, Offset: 7, Duplicate: true}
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
