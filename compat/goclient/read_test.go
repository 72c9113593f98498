package goclient

import (
	"fmt"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
)

func TestReadRangeInPages(t *testing.T) {
	s := newNativeClient(t, shared)
	name := shared.createStream(t, streamConfig{})
	values := make([]string, 600)
	for i := range values {
		values[i] = fmt.Sprint(i)
	}
	s.publish(t, name, nil, values...)
	var got []record
	for r, err := range s.c.Records(timeoutContext(t), stream(name), 0, client.ReadOptions{To: 1000, MaxRecords: 37}) {
		must(t, err)
		got = append(got, record{offset: r.Offset, value: string(r.Value)})
	}
	if len(got) != 600 {
		t.Fatalf("%d records", len(got))
	}
	wantSequence(t, got, 0)
	page, err := s.c.Read(timeoutContext(t), stream(name), 0, client.ReadOptions{From: 600})
	if err != nil || len(page.Records) != 0 || page.Next != 600 {
		t.Errorf("at the end: %+v, %v", page, err)
	}
}

func TestRetentionBySize(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		bytes, segment := "2097152", "1048576"
		name := shared.createStream(t, streamConfig{kafka: map[string]*string{"retention.bytes": &bytes, "segment.bytes": &segment}})
		w := s.writer(t, name)
		const n = 5000
		for i := range n {
			w.send(nil, fmt.Sprintf("%d %01000d", i, 0), nil)
		}
		w.flush()
		// Retention runs every second. Wait until it is done, or it could delete records while they are being read.
		start, end, since := int64(0), int64(0), time.Now()
		testutil.EventuallyWithin(t, callTimeout, "the log start offset advances and stabilizes", func() bool {
			before := start
			if start, end = s.bounds(t, name, 0); start != before {
				since = time.Now()
			}
			return start > n/4 && time.Since(since) > 3*time.Second
		})
		got := readN(s.subscribe(t, name, 0, fromEarliest), int(end-start))
		if got[0].offset < start || got[len(got)-1].offset != n-1 {
			t.Errorf("read offsets %d to %d; start and end offsets are %d, %d", got[0].offset, got[len(got)-1].offset, start, end)
		}
	})
}

func TestOffsetForTime(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, s testClient) {
		name := shared.createStream(t, streamConfig{})
		r := s.subscribe(t, name, 0, fromEarliest)
		var at []time.Time
		for i := range 5 {
			s.publish(t, name, nil, fmt.Sprint(i))
			at = append(at, r.next().at)
			testutil.EventuallyWithin(t, callTimeout, "the clock advances to a later millisecond", func() bool { return time.Since(at[i]) > 2*time.Millisecond })
		}
		for i, moment := range at {
			if got := s.offsetAt(t, name, 0, moment); got != int64(i) {
				t.Errorf("offset for the timestamp of record %d = %d", i, got)
			}
		}
		if got := s.offsetAt(t, name, 0, at[0].Add(-time.Hour)); got != 0 {
			t.Errorf("offset for a time before the first record = %d, want 0", got)
		}
		if got := s.offsetAt(t, name, 0, time.Now().Add(time.Hour)); got != -1 {
			t.Errorf("offset for a time after the last record = %d, want -1", got)
		}
	})
}
