package native

import (
	"net/http"
	"testing"
)

// Creating an existing stream succeeds if the configuration is identical and returns 409 otherwise. The test also
// checks that a plain subscriber can read a queue.
func TestCreateStreamIsIdempotent(t *testing.T) {
	s, a := suite.server, suite.sync
	name := s.uniqueStreamName(t)
	form := func(change map[string]any) map[string]any {
		out := map[string]any{"stream": name, "kind": "Queue", "durable": true, "shards": 2}
		for k, v := range change {
			out[k] = v
		}
		return out
	}
	for _, c := range []struct {
		name   string
		change map[string]any
		status int
	}{
		{"new", nil, http.StatusCreated},
		{"same", nil, http.StatusOK},
		{"shards", map[string]any{"shards": 3}, http.StatusConflict},
		{"kind", map[string]any{"kind": "Stream"}, http.StatusConflict},
		{"durable", map[string]any{"durable": false}, http.StatusConflict},
		{"retention", map[string]any{"retention": map[string]any{"max_size_bytes": 1 << 20}}, http.StatusConflict},
		{"same-again", nil, http.StatusOK},
	} {
		status, got := s.streamsAPI(t, http.MethodPost, "", form(c.change))
		if status != c.status || status < 300 && (got["kind"] != "Queue" || got["shards"] != 2.0 || got["durable"] != true) {
			t.Errorf("%s: status %d, %v, want %d", c.name, status, got, c.status)
		}
	}
	want := payloads("q", 3)
	a.call(t, "subscribe", request{"client": "dev", "subscription": name, "stream": name})
	wantOffsets(t, a.call(t, "publish", request{"client": "dev", "stream": name, "payloads": want}).Offsets, 0, len(want))
	wantEvents(t, a.call(t, "next", request{"subscription": name, "count": len(want), "timeout": 10}).Events, 0, want...)
	a.call(t, "close", request{"subscription": name})
}

func TestSubscriptionEndsWhenStreamIsRecreated(t *testing.T) {
	s, a := newServer(t), newAgent(t, "sync")
	s.connect(t, a, "c")
	stream := s.createDurable(t, 1)
	a.call(t, "subscribe", request{"client": "c", "subscription": "s", "stream": stream})
	a.call(t, "subscribe_sharded", request{"client": "c", "subscription": "w", "stream": stream})
	old := payloads("old", 5)
	s.produce(t, stream, 0, old...)
	wantEvents(t, a.call(t, "next", request{"subscription": "s", "count": 5, "timeout": 30}).Events, 0, old...)
	a.call(t, "next_sharded", request{"subscription": "w", "count": 5, "timeout": 30})
	s.streamsAPI(t, http.MethodDelete, "/"+stream, nil)
	if status, got := s.streamsAPI(t, http.MethodPost, "", map[string]any{"stream": stream, "durable": true}); status != http.StatusCreated {
		t.Fatalf("%d %v", status, got)
	}
	s.produce(t, stream, 0, payloads("new", 8)...)
	got := a.call(t, "next_sharded", request{"subscription": "w", "count": 1, "timeout": 5})
	if len(got.Notices) != 1 || got.Notices[0] != "StreamDeleted" {
		t.Fatalf("notices %q, want StreamDeleted", got.Notices)
	}
	if got := a.call(t, "drain", request{"subscription": "s"}); len(got.Events) != 0 {
		t.Errorf("received %d events from the new stream", len(got.Events))
	}
}
