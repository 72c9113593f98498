package native

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testutil"
)

// After a crash or a graceful restart, subscriptions must resume without gaps or duplicates, and the same client must
// be able to publish again.
func TestClientSurvivesRestart(t *testing.T) {
	// The client detects a killed server only by the idle timeout, so keep it short.
	s := newServer(t, "FELIX_MAX_IDLE_TIMEOUT_MS=3000", "FELIX_KEEPALIVE_MS=1000")
	for _, c := range []struct {
		name string
		end  func() error
	}{{"kill", s.Kill}, {"clean", func() error { return nil }}} {
		for _, api := range []string{"sync", "async"} {
			t.Run(c.name+"/"+api, func(t *testing.T) {
				a := newAgent(t, api)
				s.connect(t, a, "c")
				stream := s.createDurable(t, 1)
				all := payloads("e", 12)
				for _, sub := range []string{"read", "unread"} {
					a.call(t, "subscribe", request{"client": "c", "subscription": sub, "stream": stream, "start": "earliest"})
				}
				a.call(t, "subscribe_sharded", request{"client": "c", "subscription": "sharded", "stream": stream, "start": "earliest"})
				wantOffsets(t, a.call(t, "publish", request{"client": "c", "stream": stream, "payloads": all[:4]}).Offsets, 0, 4)
				wantEvents(t, a.call(t, "next", request{"subscription": "read", "count": 4, "timeout": 10}).Events, 0, all[:4]...)
				wantEvents(t, a.call(t, "next_sharded", request{"subscription": "sharded", "count": 4, "timeout": 10}).Events, 0, all[:4]...)

				if err := c.end(); err != nil {
					t.Fatal(err)
				}
				if err := s.Restart(t.Context()); err != nil {
					t.Fatal(err)
				}
				for i, o := range s.produce(t, stream, 0, all[4:8]...) {
					if o != int64(4+i) {
						t.Fatalf("produced at %d, want %d", o, 4+i)
					}
				}
				wantEvents(t, a.call(t, "next", request{"subscription": "read", "count": 4, "timeout": 30}).Events, 4, all[4:8]...)

				sharded := a.call(t, "next_sharded", request{"subscription": "sharded", "count": 4, "timeout": 30})
				wantEvents(t, sharded.Events, 4, all[4:8]...)
				if !slices.Equal(sharded.Notices, []string{"ShardLost", "ShardRecovered"}) {
					t.Errorf("notices = %q, want ShardLost and ShardRecovered", sharded.Notices)
				}

				// The first attempts may use the dead connection and fail, possibly with an unknown outcome.
				offset := publishWithRetry(t, a, request{"client": "c", "stream": stream, "payloads": all[8:9]})
				if offset < 8 {
					t.Fatalf("published at %d", offset)
				}
				res := a.call(t, "publish", request{"client": "c", "stream": stream, "payloads": all[9:], "at_least_once": true})
				wantOffsets(t, res.Offsets, offset+1, 3)
				got := a.call(t, "next", request{"subscription": "unread", "count": int(offset) + 4, "timeout": 30}).Events
				if len(got) != int(offset)+4 {
					t.Fatalf("%d events, want %d", len(got), offset+4)
				}
				for i, e := range got {
					if *e.Offset != int64(i) {
						t.Fatalf("event %d is at offset %d", i, *e.Offset)
					}
				}
			})
		}
	}
}

// publishWithRetry retries a publish until it succeeds and returns its offset.
func publishWithRetry(t *testing.T, a *agent, req request) int64 {
	t.Helper()
	var offset int64
	testutil.EventuallyWithin(t, 30*time.Second, "a publish succeeds again", func() bool {
		req["op"] = "publish"
		res, err := a.tryCall(t.Context(), req)
		var f *clientError
		switch {
		case errors.As(err, &f):
			t.Logf("a publish after the restart: %v", f)
			if !f.Felix {
				t.Fatal(f)
			}
			return false
		case err != nil:
			t.Fatal(err)
		case len(res.Offsets) != 1 || res.Offsets[0] == nil:
			t.Fatalf("no offset: %+v", res)
		}
		offset = *res.Offsets[0]
		return true
	})
	return offset
}

// After a server restart, a new client process can resume after the last offset that another one processed.
func TestResumeFromCheckpoint(t *testing.T) {
	s := newServer(t)
	stream, all := s.createDurable(t, 1), payloads("e", 12)
	first := newAgent(t, "sync")
	s.connect(t, first, "c")
	first.call(t, "subscribe", request{"client": "c", "subscription": "s", "stream": stream, "start": "earliest"})
	first.call(t, "publish", request{"client": "c", "stream": stream, "payloads": all[:10]})
	got := first.call(t, "next", request{"subscription": "s", "count": 5, "timeout": 10}).Events
	wantEvents(t, got, 0, all[:5]...)
	last := *got[4].Offset
	if err := s.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	second := newAgent(t, "async")
	s.connect(t, second, "c")
	second.call(t, "subscribe", request{"client": "c", "subscription": "s", "stream": stream, "start": last + 1})
	wantOffsets(t, second.call(t, "publish", request{"client": "c", "stream": stream, "payloads": all[10:]}).Offsets, 10, 2)
	wantEvents(t, second.call(t, "next", request{"subscription": "s", "count": 7, "timeout": 10}).Events, last+1, all[5:]...)
}
