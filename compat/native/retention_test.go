package native

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/internal/testutil"
)

// A stream is trimmed to its own size limit, or else to the server default. A changed limit applies without a
// restart. The active segment is never deleted.
func TestRetentionBySize(t *testing.T) {
	const segment, limit, serverLimit, size, count = 1 << 20, 2 << 20, 5 << 20, 64 << 10, 120 // 7.5 MiB in total
	s := newServer(t, fmt.Sprintf("FELIX_DURABLE_SEGMENT_BYTES=%d", segment), fmt.Sprintf("FELIX_DURABLE_RETENTION_BYTES=%d", serverLimit))
	a := newAgent(t, "sync")
	s.connect(t, a, "c")
	start := s.startOffsetFunc(t)
	// wantTrimmed waits until about limit bytes of the stream remain.
	wantTrimmed := func(stream string, limit int64) {
		t.Helper()
		testutil.EventuallyWithin(t, 20*time.Second, stream+" is trimmed", func() bool { return (count-start(stream))*size < limit+2*segment })
		if left := (count - start(stream)) * size; left < limit-segment {
			t.Errorf("%s: %d bytes remain, limit is %d", stream, left, limit)
		}
	}
	names := map[string]string{"own": s.uniqueStreamName(t), "server's": s.uniqueStreamName(t)}
	for which, name := range names {
		body := map[string]any{"stream": name, "durable": true}
		if which == "own" {
			body["retention"] = map[string]any{"max_size_bytes": limit}
		}
		if status, got := s.streamsAPI(t, http.MethodPost, "", body); status != http.StatusCreated {
			t.Fatalf("%d %v", status, got)
		}
		for range count / 20 {
			all := make([][]byte, 20)
			for i := range all {
				all[i] = make([]byte, size)
			}
			a.call(t, "publish", request{"client": "c", "stream": name, "payloads": all})
		}
	}
	own, other := names["own"], names["server's"]
	wantTrimmed(own, limit)
	wantTrimmed(other, serverLimit)
	if f := a.callExpectingError(t, "subscribe", request{"client": "c", "subscription": "old", "stream": own, "start": 0}); f.Detail["available"] == 0.0 {
		t.Errorf("subscribe before the log start offset: %v", f)
	}
	if status, got := s.streamsAPI(t, http.MethodPatch, "/"+other, map[string]any{"retention": map[string]any{"max_size_bytes": limit}}); status != http.StatusOK {
		t.Fatalf("%d %v", status, got)
	}
	wantTrimmed(other, limit)
	// The active segment is still readable and writable.
	wantOffsets(t, a.call(t, "publish", request{"client": "c", "stream": other, "payloads": payloads("x", 1)}).Offsets, count, 1)
	a.call(t, "subscribe", request{"client": "c", "subscription": "s", "stream": other, "start": count - 1})
	got := a.call(t, "next", request{"subscription": "s", "count": 2, "timeout": 10}).Events
	if len(got) != 2 || *got[1].Offset != count || string(got[1].Payload) != "x-0" {
		t.Errorf("the last two events: %v", got)
	}
}

// startOffsetFunc returns a function that fetches the log start offset of a single-shard stream.
func (s *server) startOffsetFunc(t *testing.T) func(stream string) int64 {
	t.Helper()
	adm := kadm.NewClient(s.kafkaClient(t))
	return func(stream string) int64 {
		t.Helper()
		offsets, err := adm.ListStartOffsets(t.Context(), stream)
		if err != nil || offsets.Error() != nil {
			t.Fatal(errors.Join(err, offsets.Error()))
		}
		o, _ := offsets.Lookup(stream, 0)
		return o.Offset
	}
}

// Records expire after the server's default retention time unless their stream overrides it.
func TestRetentionByAge(t *testing.T) {
	s := newServer(t, "FELIX_DURABLE_RETENTION_SECONDS=2")
	a := newAgent(t, "sync")
	s.connect(t, a, "c")
	start := s.startOffsetFunc(t)
	const n, limit = 3, 20 * time.Second
	own, other := s.uniqueStreamName(t), s.uniqueStreamName(t)
	for name, retention := range map[string]any{own: map[string]any{"max_age_seconds": 3600}, other: nil} {
		if status, got := s.streamsAPI(t, http.MethodPost, "", map[string]any{"stream": name, "durable": true, "retention": retention}); status != http.StatusCreated {
			t.Fatalf("%d %v", status, got)
		}
		a.call(t, "publish", request{"client": "c", "stream": name, "payloads": payloads("x", n)})
	}
	testutil.EventuallyWithin(t, limit, "records expire under the server's default retention", func() bool { return start(other) == n })
	if at := start(own); at != 0 {
		t.Errorf("stream with longer retention starts at offset %d, want 0", at)
	}
	if status, got := s.streamsAPI(t, http.MethodPatch, "/"+own, map[string]any{"retention": map[string]any{"max_age_seconds": 1}}); status != http.StatusOK {
		t.Fatalf("%d %v", status, got)
	}
	testutil.EventuallyWithin(t, limit, "records expire under the stream's retention", func() bool { return start(own) == n })
}
