package felixproto

import (
	"fmt"
	"sync"
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/testutil"
)

func TestCommitAndState(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 2, true)
	c := r.connect()
	s := c.open("admin")
	at := scope("demo")
	s.send(&wire.Commit{
		StreamScope: at, EntityKey: []byte("order-1"), Event: []byte("paid"), RequestID: 5,
		Changes: []wire.Change{
			{Op: wire.ChangePut, Key: "status", Value: []byte("paid")},
			{Op: wire.ChangePut, Key: "gone", Value: []byte("x")},
			{Op: wire.ChangeDelete, Key: "gone"},
		},
	})
	ok := expect[*wire.CommitOK](s)
	if ok.RequestID != 5 || ok.Offset != 0 {
		t.Errorf("commit %+v", ok)
	}
	for key, want := range map[string]string{"status": "paid", "gone": "", "never": ""} {
		s.send(&wire.StateGet{StreamScope: at, EntityKey: []byte("order-1"), Key: key, RequestID: 6})
		v := expect[*wire.StateValue](s)
		if string(v.Value) != want || v.AsOf != wire.Some(uint64(0)) || v.Version.Set != (want != "") {
			t.Errorf("state of %q: %+v", key, v)
		}
	}
	s.send(&wire.Commit{
		StreamScope: at, EntityKey: []byte("order-1"), Event: []byte("again"), RequestID: 7,
		ExpectedOffset: wire.Some(uint64(0)),
	})
	if refused := expect[*wire.PublishRefused](s); refused.Reason != wire.RefusedOffsetMismatch || refused.Tail != 1 {
		t.Errorf("conditional commit %+v", refused)
	}
}

func TestDeletingStreamReleasesState(t *testing.T) {
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 1, true)
	s := r.connect().open("admin")
	at := scope("demo")
	s.send(&wire.Commit{StreamScope: at, EntityKey: []byte("e"), Event: []byte("x"), RequestID: 1, Changes: []wire.Change{
		{Op: wire.ChangePut, Key: "k", Value: []byte("v")},
	}})
	expect[*wire.CommitOK](s)
	s.send(&wire.StateGet{StreamScope: at, EntityKey: []byte("e"), Key: "k", RequestID: 2})
	if v := expect[*wire.StateValue](s); string(v.Value) != "v" || r.server.states.UsedBytes() == 0 {
		t.Errorf("state %+v, %d bytes are held", v, r.server.states.UsedBytes())
	}
	r.deleteStream(topic)
	testutil.Eventually(t, "the state is released", func() bool { return r.server.states.UsedBytes() == 0 })
}

// Concurrent readers must never see an event without its state change, or a state change without its event.
func TestCommitsAreAtomic(t *testing.T) {
	testutil.SlowWithRace(t)
	const commits = 300
	keys := []string{"a", "b", "c"}
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	at := scope("demo")
	c := r.connect()
	writer := c.open("admin")
	var wg sync.WaitGroup
	done := make(chan struct{})
	for range 2 {
		s := r.connect().open("admin")
		wg.Go(func() {
			list := func(from uint64) uint64 {
				for {
					s.send(&wire.StreamRead{StreamScope: at, From: from, MaxRecords: 1000, RequestID: 1})
					page := expect[*wire.StreamRecords](s)
					if len(page.Records) == 0 {
						return from
					}
					from = page.NextOffset
				}
			}
			for seen := uint64(0); ; {
				seen = list(seen)
				latest := uint64(0)
				for _, key := range keys {
					s.send(&wire.StateGet{StreamScope: at, EntityKey: []byte("e"), Key: key, RequestID: 1})
					v := expect[*wire.StateValue](s)
					if seen > 0 && (!v.Version.Set || v.Version.Value+1 < seen) {
						t.Errorf("read events up to offset %d, but key %s has version %+v", seen-1, key, v.Version)
						return
					}
					if v.Version.Set && string(v.Value) != fmt.Sprint(v.Version.Value) {
						t.Errorf("version %d of %s is %q", v.Version.Value, key, v.Value)
						return
					}
					latest = max(latest, v.Version.Value)
				}
				after := list(seen)
				if seen > 0 && after <= latest {
					t.Errorf("state has version %d, but the events end at offset %d", latest, after)
					return
				}
				seen = after
				select {
				case <-done:
					if seen == commits {
						return
					}
				default:
				}
			}
		})
	}
	for i := range commits {
		m := &wire.Commit{StreamScope: at, EntityKey: []byte("e"), Event: []byte("event"), RequestID: uint64(i)}
		for _, key := range keys {
			m.Changes = append(m.Changes, wire.Change{Op: wire.ChangePut, Key: key, Value: fmt.Append(nil, i)})
		}
		writer.send(m)
		if ok := expect[*wire.CommitOK](writer); ok.Offset != uint64(i) {
			t.Fatalf("commit %d at %d", i, ok.Offset)
		}
	}
	close(done)
	wg.Wait()
}

// Interleaved publishes keep their order within each stream. A conditional commit with a stale offset writes neither
// event nor state.
func TestInterleavedStreamsAndRejectedCommit(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("a", 1, true)
	r.createStream("b", 1, true)
	c := r.connect()
	_, ea := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("a")})
	_, eb := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("b")})
	s := c.open("admin")
	for i := range 100 {
		s.publish(uint64(2*i), "a", numberedPayload(i))
		s.publish(uint64(2*i+1), "b", numberedPayload(i))
	}
	for i := range 200 {
		if a := s.ack(); a.RequestID != uint64(i) || a.Failed {
			t.Fatalf("ack %d: %+v", i, a)
		}
	}
	for i := range 100 {
		if x, y := ea.next(), eb.next(); string(x.Payload) != numberedPayload(i) ||
			string(y.Payload) != numberedPayload(i) {
			t.Fatalf("event %d: %q and %q", i, x.Payload, y.Payload)
		}
	}
	at := scope("a")
	s.send(&wire.Commit{
		StreamScope: at, EntityKey: []byte("e"), Event: []byte("x"), RequestID: 1,
		ExpectedOffset: wire.Some(uint64(99)), Changes: []wire.Change{{Op: wire.ChangePut, Key: "k", Value: []byte("v")}},
	})
	if no := expect[*wire.PublishRefused](s); no.Tail != 100 {
		t.Errorf("unexpected rejection %+v", no)
	}
	s.send(&wire.StateGet{StreamScope: at, EntityKey: []byte("e"), Key: "k", RequestID: 2})
	if v := expect[*wire.StateValue](s); v.Value != nil || v.AsOf.Set {
		t.Errorf("rejected commit wrote state: %+v", v)
	}
	s.send(&wire.StreamRead{StreamScope: at, From: 100, RequestID: 3})
	if page := expect[*wire.StreamRecords](s); len(page.Records) != 0 || page.NextOffset != 100 {
		t.Errorf("rejected commit wrote an event: %+v", page)
	}
}
