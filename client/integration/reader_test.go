package integration

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
)

// After each kind of interruption, the subscription resumes at the right offset without gaps or duplicates.
func TestResume(t *testing.T) {
	rest := func(st *fakeStream, m *wire.Subscribe) {
		if e, at := acceptDurable(st, m); e != nil {
			e.send(at, 0, numberStrings(int(at), 10-int(at))...)
		}
	}
	three := func(end func(f *fakeStream, e *fakeEventStream)) func(*fakeStream, *wire.Subscribe) {
		return func(st *fakeStream, m *wire.Subscribe) {
			e, at := acceptDurable(st, m)
			e.send(at, 0, numberStrings(int(at), 3)...)
			end(st, e)
		}
	}
	lagged := func(st *fakeStream, e *fakeEventStream) {
		e.sendAndClose(&wire.SubscriptionLagged{SubscriptionID: e.id, ResumeFrom: 3})
	}
	var lag *client.LaggedError
	for _, tc := range []struct {
		name   string
		first  func(*fakeStream, *wire.Subscribe)
		follow bool
		starts []uint64 // expected start offset of each subscribe request
		err    any      // errors.As target for the one expected error, or nil
	}{
		{"reset", three(func(st *fakeStream, e *fakeEventStream) { <-st.f.gate; e.q.CancelWrite(3) }), false, []uint64{0, 3}, nil},
		{"lagged", three(lagged), false, []uint64{0, 3}, &lag},
		{"lagged_followed", three(lagged), true, []uint64{0, 3}, nil},
		{"moved", three(func(_ *fakeStream, e *fakeEventStream) {
			e.sendAndClose(&wire.ShardMoved{SubscriptionID: e.id, ResumeFrom: wire.Some[uint64](3), NodeID: "n2"})
		}), false, []uint64{0, 3}, nil},
		{"moved_past_events", three(func(_ *fakeStream, e *fakeEventStream) {
			e.sendAndClose(&wire.ShardMoved{SubscriptionID: e.id, ResumeFrom: wire.Some[uint64](7), NodeID: "n2"})
		}), false, []uint64{0, 3}, nil},
		{"repeats", func(st *fakeStream, m *wire.Subscribe) {
			e, _ := acceptDurable(st, m)
			e.send(0, 0, numberStrings(0, 5)...)
			e.send(3, 0, numberStrings(3, 7)...)
		}, false, []uint64{0}, nil},
		{"unexplained_gap", func(st *fakeStream, m *wire.Subscribe) {
			e, _ := acceptDurable(st, m)
			e.send(0, 0, numberStrings(0, 3)...)
			e.send(5, 0, numberStrings(5, 5)...)
		}, false, []uint64{0, 3}, &lag},
		{"trailing_garbage", three(func(_ *fakeStream, e *fakeEventStream) { _, _ = e.q.Write([]byte("this is not a frame at all")) }), false, nil, nil},
	} {
		memnet.Run(t, tc.name, func(t *testing.T) {
			f := newFakeServer(t, "n1")
			starts := f.scriptSubscribes(tc.first, rest)
			c := f.connect()
			s, err := c.Subscribe(testContext(t), testStream,
				client.SubscribeOptions{Start: client.FromOffset(0), ReportLag: !tc.follow})
			must(t, err)
			defer func() { must(t, s.Close()) }()
			if tc.starts == nil { // a protocol violation is terminal
				events, errs := readUntilError(t, s)
				if len(events) > 3 || !errors.Is(errs, client.ErrProtocol) {
					t.Errorf("%d events, then %v", len(events), errs)
				}
				return
			}
			events, errs := collect(t, s, 3)
			close(f.gate)
			others, more := collect(t, s, 7)
			events, errs = append(events, others...), append(errs, more...)
			for i, e := range events {
				if e.Offset != int64(i) || string(e.Value) != fmt.Sprint(i) || e.SkippedBefore != 0 {
					t.Errorf("event %d: %+v", i, e)
				}
			}
			if tc.err == nil && len(errs) != 0 || tc.err != nil && (len(errs) != 1 || !errors.As(errs[0], tc.err)) {
				t.Errorf("errors: %v", errs)
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			var got []uint64
			for _, s := range *starts {
				got = append(got, s.Offset)
			}
			if !slices.Equal(got, tc.starts) {
				t.Errorf("subscribed at offsets %v, want %v", got, tc.starts)
			}
			if got := s.Positions()[0]; got != 10 {
				t.Errorf("position %d", got)
			}
		})
	}
}

func TestResumeAfterRepeatedDisconnects(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.scriptSubscribes(func(st *fakeStream, m *wire.Subscribe) {
			start := m.Start.Offset
			if e := st.acceptSubscribe(m, wire.Some(start), wire.Some(start)); e != nil {
				e.send(start, 0, numberStrings(int(start), 2)...)
				e.send(start+2, 0, numberStrings(int(start)+2, 1)...)
			}
		})
		c := f.connect()
		s, err := c.Subscribe(testContext(t), testStream, client.SubscribeOptions{Start: client.FromOffset(5)})
		must(t, err)
		n := 20
		if testing.Short() {
			n = 5
		}
		for i := range n {
			events, errs := collect(t, s, 1)
			if e := events[0]; e.Offset != int64(5+i) || string(e.Value) != fmt.Sprint(5+i) || len(errs) != 0 {
				t.Errorf("event %d: %+v, errors: %v", i, e, errs)
			}
			f.disconnect()
		}
		must(t, s.Close())
	})
}

// An interrupted ephemeral subscription reports a GapError and continues with new events.
func TestEphemeralGap(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		starts := f.scriptSubscribes(
			func(st *fakeStream, m *wire.Subscribe) {
				e := st.acceptSubscribe(m, wire.Opt[uint64]{}, wire.Opt[uint64]{})
				e.sendWithoutOffsets("a", "b")
				e.sendAndClose(&wire.ShardMoved{SubscriptionID: e.id})
			},
			func(st *fakeStream, m *wire.Subscribe) {
				st.acceptSubscribe(m, wire.Opt[uint64]{}, wire.Opt[uint64]{}).sendWithoutOffsets("c")
			},
		)
		c := f.connect()
		s, err := c.Subscribe(testContext(t), testStream, client.SubscribeOptions{Start: client.Earliest()})
		must(t, err)
		defer func() { must(t, s.Close()) }()
		events, errs := collect(t, s, 3)
		var gap *client.GapError
		if len(errs) != 1 || !errors.As(errs[0], &gap) {
			t.Errorf("errors: %v", errs)
		}
		for i, want := range []string{"a", "b", "c"} {
			if string(events[i].Value) != want || events[i].Offset != client.NoOffset {
				t.Errorf("event %d: %+v", i, events[i])
			}
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		if got := (*starts)[1].Kind; got != wire.StartLatest {
			t.Errorf("resumed at %v", got)
		}
		if len(s.Positions()) != 0 || s.Shards()[0].Durable {
			t.Errorf("an ephemeral stream has positions: %v", s.Positions())
		}
	})
}

func TestSubscriptionFollowsMovedShard(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		first, second := newFakeServer(t, "n1"), newFakeServer(t, "n2")
		first.scriptSubscribes(func(st *fakeStream, m *wire.Subscribe) {
			e, at := acceptDurable(st, m)
			e.send(at, 0, numberStrings(int(at), 3)...)
			e.sendAndClose(&wire.ShardMoved{
				SubscriptionID: e.id, ResumeFrom: wire.Some[uint64](3), NodeID: "n2",
				Addr: second.addr,
			})
		})
		second.scriptSubscribes(func(st *fakeStream, m *wire.Subscribe) {
			e, at := acceptDurable(st, m)
			e.send(at, 0, numberStrings(int(at), 10-int(at))...)
		})
		s, err := first.connect().Subscribe(testContext(t), testStream, client.SubscribeOptions{Start: client.FromOffset(0)})
		must(t, err)
		events, errs := collect(t, s, 10)
		if len(errs) != 0 || events[9].Offset != 9 {
			t.Errorf("%v, %v", events, errs)
		}
		must(t, s.Close())
		// A subscribe request to the old leader is redirected.
		first.scriptSubscribes(func(st *fakeStream, _ *wire.Subscribe) {
			st.send(&wire.NotLeader{Owner: wire.Owner{NodeID: "n2", Addr: second.addr}})
		})
		s, err = first.connect().Subscribe(testContext(t), testStream, client.SubscribeOptions{Start: client.FromOffset(4)})
		must(t, err)
		if events, errs := collect(t, s, 6); len(errs) != 0 || events[0].Offset != 4 {
			t.Errorf("%v, %v", events, errs)
		}
		must(t, s.Close())
	})
}

func TestSkippedOffsetsAreReported(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.scriptSubscribes(func(st *fakeStream, m *wire.Subscribe) {
			e := st.acceptSubscribe(m, wire.Some[uint64](0), wire.Some[uint64](0))
			e.send(0, 0, "0", "1")
			e.send(4, 2, "4", "5")
		})
		s, err := f.connect().Subscribe(testContext(t), testStream, client.SubscribeOptions{})
		must(t, err)
		events, _ := collect(t, s, 4)
		for i, want := range []int64{0, 0, 2, 0} {
			if events[i].SkippedBefore != want {
				t.Errorf("event %d: %+v", i, events[i])
			}
		}
		must(t, s.Close())
	})
}

// If the server starts after the requested offset, on subscribe or resubscribe, the client returns a CursorError.
func TestServerSkippingOffsetsIsAnError(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		later := func(st *fakeStream, m *wire.Subscribe) {
			if e := st.acceptSubscribe(m, wire.Some(m.Start.Offset+2), wire.Some[uint64](10)); e != nil {
				e.send(m.Start.Offset+2, 0, "x")
			}
		}
		f := newFakeServer(t, "n1")
		f.scriptSubscribes(later)
		c := f.connect()
		var cursor *client.CursorError
		_, err := c.Subscribe(testContext(t), testStream, client.SubscribeOptions{Start: client.FromOffset(4)})
		if !errors.As(err, &cursor) || cursor.Requested != 4 || cursor.Available != 6 {
			t.Errorf("got %v", err)
		}
		f.scriptSubscribes(func(st *fakeStream, m *wire.Subscribe) {
			e, at := acceptDurable(st, m)
			e.send(at, 0, "4")
			e.sendAndClose(&wire.ShardMoved{SubscriptionID: e.id, NodeID: "n2"})
		}, later)
		s, err := c.Subscribe(testContext(t), testStream, client.SubscribeOptions{Start: client.FromOffset(4)})
		must(t, err)
		defer func() { must(t, s.Close()) }()
		if events, err := readUntilError(t, s); len(events) != 1 || !errors.As(err, &cursor) || cursor.Requested != 5 ||
			cursor.Available != 7 {
			t.Errorf("%d events, then %v", len(events), err)
		}
	})
}
