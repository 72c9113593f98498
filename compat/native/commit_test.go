package native

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// TestCommit commits events with state changes, reads the state back, and consumes the events over both protocols.
func TestCommit(t *testing.T) {
	forEachAPI(t, func(t *testing.T, a *agent) {
		stream := suite.server.createDurable(t, 4)
		entity := []byte("order-42") // shard 3 of 4
		commit := func(event string, puts map[string][]byte, deletes ...string) int64 {
			t.Helper()
			res := a.call(t, "commit", request{
				"client": "dev", "stream": stream, "key": entity, "event": []byte(event), "puts": puts, "deletes": deletes,
			})
			return *res.Offsets[0]
		}
		get := func(name string) response {
			t.Helper()
			return a.call(t, "state_get", request{"client": "dev", "stream": stream, "key": entity, "name": name})
		}
		if v := get("status"); v.Value != nil || v.At != nil {
			t.Errorf("before the first commit: %q at %s", v.Value, offsetText(v.At))
		}
		if o := commit("created", map[string][]byte{"status": []byte("new"), "note": []byte("n")}); o != 0 {
			t.Errorf("first commit at %d", o)
		}
		if o := commit("paid", map[string][]byte{"status": []byte("paid")}, "note"); o != 1 {
			t.Errorf("second commit at %d", o)
		}
		if v := get("status"); string(v.Value) != "paid" || v.At == nil || *v.At != 1 || v.AsOf == nil || *v.AsOf != 1 {
			t.Errorf("status %q at %s as of %s, want paid at 1 as of 1", v.Value, offsetText(v.At), offsetText(v.AsOf))
		}
		if v := get("note"); v.Value != nil {
			t.Errorf("deleted state key has value %q", v.Value)
		}
		a.call(t, "subscribe_sharded", request{"client": "dev", "subscription": stream, "stream": stream, "start": "earliest"})
		got := a.call(t, "next_sharded", request{"subscription": stream, "count": 2, "timeout": 10}).Events
		wantEvents(t, got, 0, []byte("created"), []byte("paid"))
		if got[0].Shard != 3 {
			t.Errorf("committed to shard %d, want 3", got[0].Shard)
		}
		a.call(t, "close", request{"subscription": stream})

		cl := suite.server.kafkaClient(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{stream: {3: kgo.NewOffset().AtStart()}}))
		records := cl.PollFetches(t.Context()).Records()
		if len(records) == 0 || string(records[0].Key) != string(entity) || string(records[0].Value) != "created" ||
			len(records[0].Headers) != 1 {
			t.Errorf("Kafka reads %+v, want the event with the entity as its key and the changes in a header", records)
		}
	})
}

func TestEphemeralStreamRejectsCommit(t *testing.T) {
	stream := suite.server.createEphemeral(t)
	f := suite.sync.callExpectingError(t, "commit", request{"client": "dev", "stream": stream, "key": []byte("k"), "event": []byte("e")})
	wantClientError(t, f, "FelixError", "invalid_request", "fatal")
}

// Committing requires only the publish permission. Reading state requires only the subscribe permission.
func TestCommitPermissions(t *testing.T) {
	stream := suite.server.createDurable(t, 1)
	for name, permission := range map[string]string{"writer": "stream.publish", "reader": "stream.subscribe"} {
		c := suite.server.connectRequest(name)
		c["token"] = suite.server.mintToken(t, permission+":stream:default/default/"+stream)
		suite.sync.call(t, "connect", c)
	}
	key := []byte("k")
	commit := request{"client": "writer", "stream": stream, "key": key, "event": []byte("e"), "puts": map[string][]byte{"n": []byte("v")}}
	suite.sync.call(t, "commit", commit)
	if v := suite.sync.call(t, "state_get", request{"client": "reader", "stream": stream, "key": key, "name": "n"}); string(v.Value) != "v" {
		t.Errorf("state %q, want v", v.Value)
	}
	f := suite.sync.callExpectingError(t, "state_get", request{"client": "writer", "stream": stream, "key": key, "name": "n"})
	wantClientError(t, f, "AuthError", "forbidden", "fatal")
}

// The server is killed while commits are in flight. After each restart the state must match the last event.
func TestCommitsAreAtomicAcrossCrashes(t *testing.T) {
	s := newServer(t, "FELIX_MAX_IDLE_TIMEOUT_MS=3000", "FELIX_KEEPALIVE_MS=1000")
	stream := s.createDurable(t, 1)
	names := []string{"a", "b", "c"}
	next, acked := 0, int64(-1)
	for round := range 3 {
		writer := newAgent(t, "sync")
		s.connect(t, writer, "c")
		enough, ended := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(ended)
			for n := 0; ; n++ {
				text := fmt.Append(nil, next)
				next++
				res, err := writer.tryCall(t.Context(), request{
					"op": "commit", "client": "c", "stream": stream, "key": []byte("e"), "event": text,
					"puts": map[string][]byte{"a": text, "b": text, "c": text},
				})
				if err != nil {
					return
				}
				acked = *res.Offsets[0]
				if n == 20 {
					close(enough)
				}
			}
		}()
		select {
		case <-enough:
		case <-ended:
			t.Fatal("the writer failed before the server was killed")
		}
		if err := s.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := s.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
		<-ended
		reader := newAgent(t, "async")
		s.connect(t, reader, "c")
		first := reader.call(t, "state_get", request{"client": "c", "stream": stream, "key": []byte("e"), "name": names[0]})
		if first.At == nil || *first.At < acked {
			t.Fatalf("round %d: state is at offset %s, but commit %d was acknowledged", round, offsetText(first.At), acked)
		}
		for _, name := range names[1:] {
			v := reader.call(t, "state_get", request{"client": "c", "stream": stream, "key": []byte("e"), "name": name})
			if v.At == nil || *v.At != *first.At || !bytes.Equal(v.Value, first.Value) {
				t.Errorf("round %d: %s = %q at offset %s, but %s = %q at offset %d", round, name, v.Value, offsetText(v.At), names[0], first.Value, *first.At)
			}
		}
		reader.call(t, "subscribe", request{"client": "c", "subscription": "s", "stream": stream, "start": "earliest"})
		got := reader.call(t, "next", request{"subscription": "s", "count": int(*first.At) + 1, "timeout": 20}).Events
		if len(got) != int(*first.At)+1 || !bytes.Equal(got[len(got)-1].Payload, first.Value) {
			t.Fatalf("round %d: %d events, but state is %q at offset %d", round, len(got), first.Value, *first.At)
		}
		if more := reader.call(t, "next", request{"subscription": "s", "count": 1, "timeout": 0.3}).Events; len(more) != 0 {
			t.Errorf("round %d: an event %q at %s without its state", round, more[0].Payload, offsetText(more[0].Offset))
		}
	}
}
