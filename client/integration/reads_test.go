package integration

import (
	"errors"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestReadRejectsOutOfOrderOffsets(t *testing.T) {
	for name, page := range map[string]wire.StreamRecords{
		"before": {Records: []wire.StreamRecord{{Offset: 3}}, NextOffset: 6},
		"twice":  {Records: []wire.StreamRecord{{Offset: 5}, {Offset: 5}}, NextOffset: 6},
		"back":   {Records: []wire.StreamRecord{{Offset: 5}, {Offset: 6}}, NextOffset: 6},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			f := newFakeServer(t, "n1")
			f.onRequest = func(st *fakeStream, m wire.Message) bool {
				r, ok := m.(*wire.StreamRead)
				if ok {
					resp := page
					resp.RequestID = r.RequestID
					st.send(&resp)
				}
				return ok
			}
			if got, err := f.connect().Read(testContext(t), testStream, 0, client.ReadOptions{From: 5}); !errors.Is(err,
				client.ErrProtocol) {
				t.Errorf("got %+v, %v", got, err)
			}
		})
	}
}

// TestReads covers Bounds, Read, Records and OffsetForTime.
func TestReads(t *testing.T) {
	s := startServer(t)
	c := s.connect()
	ctx := testContext(t)
	stream := s.createStream("reads", 1, true)
	b, err := c.Bounds(ctx, stream, 0)
	if err != nil || b != (client.Bounds{}) {
		t.Errorf("bounds of an empty stream: %+v, %v", b, err)
	}
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	must(t, err)
	start := time.Now().Add(-time.Second)
	values := make([][]byte, 25)
	for i := range values {
		values[i] = []byte(recordValue(i))
	}
	ack, err := p.PublishBatch(ctx, nil, values...)
	if err != nil || ack != (client.Ack{}) {
		t.Errorf("batch: %+v, %v", ack, err)
	}
	if ack, err = p.PublishBatch(ctx, nil); err != nil || ack.Offset != client.NoOffset {
		t.Errorf("an empty batch: %+v, %v", ack, err)
	}
	must(t, p.Close(ctx))
	if b, err = c.Bounds(ctx, stream, 0); err != nil || b != (client.Bounds{End: 25}) {
		t.Errorf("bounds: %+v, %v", b, err)
	}
	page, err := c.Read(ctx, stream, 0, client.ReadOptions{From: 5, To: 20, MaxRecords: 3})
	if err != nil || len(page.Records) != 3 || page.Next != 8 || string(page.Records[2].Value) != recordValue(7) {
		t.Errorf("page: %+v, %v", page, err)
	}
	var got []string
	for r, err := range c.Records(ctx, stream, 0, client.ReadOptions{From: 5, To: 20, MaxRecords: 4}) {
		must(t, err)
		if r.Time.Before(start) || r.Time.After(time.Now()) {
			t.Errorf("written at %v", r.Time)
		}
		got = append(got, string(r.Value))
	}
	if len(got) != 15 || got[0] != recordValue(5) || got[14] != recordValue(19) {
		t.Errorf("records: %v", got)
	}
	var cursor *client.CursorError
	if _, err := c.Read(ctx, stream, 0, client.ReadOptions{From: 26}); !errors.As(err, &cursor) ||
		cursor.Reason != client.InFuture || cursor.Available != 25 {
		t.Errorf("past the end: %v", err)
	}
	if _, err := c.Read(ctx, stream, 1, client.ReadOptions{}); !errors.Is(err, client.ErrInvalidRequest) {
		t.Errorf("unknown shard: %v", err)
	}
	for _, at := range []struct {
		time time.Time
		want int64
	}{{start, 0}, {time.Now().Add(time.Hour), client.NoOffset}} {
		if offset, err := c.OffsetForTime(ctx, stream, 0, at.time); err != nil || offset != at.want {
			t.Errorf("offset at %v: %d, %v", at.time, offset, err)
		}
	}
	ephemeral := s.createStream("reads-in-memory", 1, false)
	if _, err := c.Bounds(ctx, ephemeral, 0); !errors.Is(err, client.ErrInvalidRequest) {
		t.Errorf("an ephemeral stream: %v", err)
	}
}
