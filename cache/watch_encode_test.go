package cache

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

func TestWatchesShareOneEncodingPerChange(t *testing.T) {
	const changes = 2 * sharedEvents
	c, encodes := newTable(t, projectiontest.NewLog(), true, 1<<20), 0
	encode := func(e Event) []byte { encodes++; return slices.Clone(e.Value) }
	read := func(w *Watch) (frame []byte) {
		if err := w.Read(context.Background(), func(e Event) { frame = w.Encode(e, encode) }); err != nil {
			t.Fatal(err)
		}
		return frame
	}
	r := WatchRequest{Key: "k", From: ids.NoOffset}
	first, second, third, slow := c.watch(r), c.watch(r), c.watch(r), c.watch(r)
	for i := range changes {
		want := strconv.Itoa(i)
		c.run(Request{Op: Put, Key: "k", Value: []byte(want)})
		for _, got := range [][]byte{read(first), read(second), third.ReadEncoded(100)} {
			if string(got) != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		}
	}
	if encodes != changes {
		t.Errorf("encoded %d changes %d times", changes, encodes)
	}
	if got := c.watch(WatchRequest{Key: "other", From: changes - 1}).ReadEncoded(100); got != nil {
		t.Errorf("a watch of another key got %q", got)
	}
	for i := range changes {
		if got := read(slow); string(got) != strconv.Itoa(i) {
			t.Fatalf("the slow watch got %q as change %d", got, i)
		}
	}
}

// encodeAll reads and encodes the unread events of w. An encoding is the event's key and value.
func (c testTable) encodeAll(w *Watch) {
	c.t.Helper()
	for next, end, _ := w.unread(); next < end; next, end, _ = w.unread() {
		testutil.Must(c.t, w.Read(c.t.Context(), func(e Event) {
			w.Encode(e, func(e Event) []byte { return append([]byte(e.Key), e.Value...) })
		}))
	}
}

func TestReadEncodedReturnsOnlyTheNextEventOfItsWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c := newTable(t, l, true, 1<<20)
		fast := c.watch(WatchRequest{Prefix: true, From: ids.NoOffset})
		want := func(what string, w *Watch, maxBytes int, want string) {
			t.Helper()
			if got := w.ReadEncoded(maxBytes); string(got) != want {
				t.Errorf("%s: got %q, want %q", what, got, want)
			}
		}
		r := WatchRequest{Key: "k", From: ids.NoOffset}
		w, two, overtaken := c.watch(r), c.watch(r), c.watch(WatchRequest{Key: "k", Prefix: true, From: ids.NoOffset})
		c.run(Request{Op: Put, Key: "k", Value: []byte("0")})
		want("not encoded yet", w, 100, "")
		c.encodeAll(fast)
		want("too large", w, 1, "")
		want("fits", w, 2, "k0")
		want("already read", w, 100, "")
		want("first of one change", overtaken, 100, "k0")

		retained := c.watch(WatchRequest{Key: "k", From: ids.NoOffset, Retained: true})
		c.run(Request{Op: Put, Key: "k", Value: []byte("1")})
		c.encodeAll(fast)
		want("before the current value", retained, 100, "")
		want("first of two changes", two, 100, "")
		c.wantEvents("two changes", two, "k@0 k@1")

		behind := c.watch(WatchRequest{Prefix: true, From: ids.NoOffset})
		c.putKeys(sharedEvents-2, 3, Request{})
		c.drain(behind)
		c.run(Request{Op: Put, Key: "unencoded"})
		want("change in the slot of an older one", behind, 100, "")

		l.Resign()
		synctest.Wait()
		want("after the term", w, 100, "")
	})
}

func TestEncodingsKeepRecentEventsWithinTheirBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c := newTable(t, l, true, 1<<20)
		memory, r := c.store.encodings, WatchRequest{Key: "k", From: ids.NoOffset}
		first, second, slow := c.watch(r), c.watch(r), c.watch(r)
		share := func(valueBytes int) bool {
			c.run(Request{Op: Put, Key: "k", Value: make([]byte, valueBytes)})
			c.encodeAll(first)
			shared := second.ReadEncoded(1<<20) != nil
			if c.drain(second); memory.Used() > memory.Limit() {
				t.Fatalf("the encodings use %d of %d bytes", memory.Used(), memory.Limit())
			}
			return shared
		}
		for range sharedEvents {
			share(0)
		}
		full := memory.Used()
		if share(0); memory.Used() != full {
			t.Errorf("replacing an encoding changed their memory from %d to %d bytes", full, memory.Used())
		}
		for i := range 10 {
			if !share(10_000) {
				t.Errorf("change %d is not shared, because older ones fill the memory", i)
			}
		}
		if share(1 << 16) {
			t.Error("an encoding that exceeds the budget was kept")
		}
		if kept := len(first.encodings.slots); kept > 0 && memory.Used() == 0 {
			t.Errorf("%d encodings are kept, although their memory was released", kept)
		}
		share(0)
		var event Event
		testutil.Must(t, slow.Read(t.Context(), func(e Event) { event = e }))
		l.Resign()
		synctest.Wait()
		got := slow.Encode(event, func(Event) []byte { return []byte("frame") })
		if string(got) != "frame" || memory.Used() != 0 {
			t.Errorf("after the term: got %q, and the encodings keep %d bytes", got, memory.Used())
		}
	})
}

func TestEncodingsStayChargedIfTheirMemoryIsTakenMeanwhile(t *testing.T) {
	// Another component takes all memory after the limit has been checked a number of times.
	for checks := range 4 {
		left, memory := 100, budget.New(1<<20)
		memory.SetAccountLimit(func(budget.Owner) int64 {
			if left--; left < 0 {
				return 0
			}
			return 1 << 20
		})
		w := &Watch{encodings: newEncodings(memory.For(budget.Owner{Tenant: "t1"}))}
		encode := func(Event) []byte { return make([]byte, 100) }
		w.Encode(Event{Offset: 0}, encode)
		left = checks
		w.Encode(Event{Offset: sharedEvents}, encode)
		var kept int64
		for _, e := range w.encodings.slots {
			kept += e.bytes()
		}
		if kept != memory.Used() {
			t.Errorf("after %d checks: %d bytes are kept, but %d are charged", checks, kept, memory.Used())
		}
	}
}
