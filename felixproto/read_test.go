package felixproto

import (
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/testutil"
)

func TestStreamReadAndOffsetForTime(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	p := c.open("admin")
	for i := range 10 {
		p.publish(uint64(i), "demo", numberedPayload(i))
		p.ack()
	}
	s := c.open("admin")
	s.send(&wire.StreamRead{StreamScope: scope("demo"), From: 3, MaxRecords: 4, RequestID: 1})
	page := expect[*wire.StreamRecords](s)
	if len(page.Records) != 4 || page.Records[0].Offset != 3 || string(page.Records[3].Payload) != numberedPayload(6) ||
		page.NextOffset != 7 {
		t.Errorf("page %+v", page)
	}
	s.send(&wire.StreamRead{StreamScope: scope("demo"), From: 10, RequestID: 2})
	if page := expect[*wire.StreamRecords](s); len(page.Records) != 0 || page.NextOffset != 10 {
		t.Errorf("page at the tail %+v", page)
	}
	s.send(&wire.StreamRead{StreamScope: scope("demo"), From: 11, RequestID: 3})
	if bad := expect[*wire.SubscribeCursorError](s); bad.Reason != wire.CursorInFuture || bad.Available != 10 {
		t.Errorf("past the tail: %+v", bad)
	}
	s.send(&wire.OffsetForTime{StreamScope: scope("demo"), AtMicros: 1, RequestID: 4})
	if v := expect[*wire.OffsetValue](s); !v.Offset.Set || v.Offset.Value != 0 {
		t.Errorf("offset for time %+v", v)
	}
}

func TestStreamReadPagination(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	publishRecords(c, "demo", 0, 600, 10)
	s := c.open("admin")
	next, got := uint64(0), 0
	for {
		s.send(&wire.StreamRead{
			StreamScope: scope("demo"), From: next, End: wire.Some(uint64(1000)), MaxRecords: 97, RequestID: 1,
		})
		page := expect[*wire.StreamRecords](s)
		for _, rec := range page.Records {
			if rec.Offset != uint64(got) || string(rec.Payload) != paddedPayload(got, 10) {
				t.Fatalf("record %d %q, want %d", rec.Offset, rec.Payload, got)
			}
			got++
		}
		if len(page.Records) == 0 {
			if page.NextOffset != next {
				t.Errorf("an empty page moved from %d to %d", next, page.NextOffset)
			}
			break
		}
		next = page.NextOffset
	}
	if got != 600 {
		t.Errorf("%d records", got)
	}
	s.send(&wire.StreamRead{StreamScope: scope("demo"), From: 10, End: wire.Some(uint64(5)), RequestID: 1})
	if page := expect[*wire.StreamRecords](s); len(page.Records) != 0 {
		t.Errorf("an empty range gave %d records", len(page.Records))
	}
}

// A page respects the server's and the client's limits, but always holds at least one record.
func TestStreamReadLimits(t *testing.T) {
	testutil.SlowWithRace(t)
	r := newTestServer(t, testOptions{server: func(o *Options) { o.RecordsPerRead = 7 }})
	r.createStream("small", 1, true)
	r.createStream("large", 1, true)
	c := r.connect()
	publishRecords(c, "small", 0, 10, 10)
	publishRecords(c, "large", 0, 6, 1<<20)
	s := c.open("admin")
	for _, tc := range []struct {
		stream  string
		records uint32
		bytes   uint64
		want    int
	}{
		{"small", 1<<32 - 1, 0, 7},
		{"small", 0, 0, 7},
		{"small", 0, 35, 3},
		{"small", 3, 1<<64 - 1, 3},
		{"small", 0, 1, 1},
		{"large", 0, 1<<64 - 1, maxReadBytes / (1 << 20)},
		{"large", 0, 1, 1},
	} {
		s.send(&wire.StreamRead{
			StreamScope: scope(tc.stream), MaxRecords: tc.records, MaxBytes: tc.bytes, RequestID: 1,
		})
		if page := expect[*wire.StreamRecords](s); len(page.Records) != tc.want || page.NextOffset != uint64(tc.want) {
			t.Errorf("%d records and %d bytes of %s: got %d up to %d, want %d", tc.records, tc.bytes, tc.stream,
				len(page.Records), page.NextOffset, tc.want)
		}
	}
}
