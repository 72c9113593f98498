package cache

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// wantEvents reads w as a client's stream does, until it is idle. want has the key and the offset of each event,
// with a minus sign before a delete. It must be called under synctest.
func (c testTable) wantEvents(what string, w *Watch, want string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Microsecond)
	defer cancel()
	var got []string
	for range 1000 {
		_, err := w.Wait(ctx)
		if err == nil {
			err = w.Read(ctx, func(e Event) {
				if e.Value == nil {
					e.Key = "-" + e.Key
				}
				if (e.Value == nil) != (e.Version == 0) {
					c.t.Errorf("%s: %s has version %d", what, e.Key, e.Version)
				}
				got = append(got, fmt.Sprintf("%s@%d", e.Key, e.Offset))
			})
		}
		if err != nil {
			if got := strings.Join(got, " "); got != want || !errors.Is(err, context.DeadlineExceeded) {
				c.t.Errorf("%s: got %q and then %v, want %q", what, got, err, want)
			}
			return
		}
	}
	c.t.Fatalf("%s: the watch is never idle", what)
}

func wantPosition(t *testing.T, what string, w *Watch, want ids.Offset) {
	t.Helper()
	if got, ok := w.Position(); got != want || !ok {
		t.Errorf("%s: the watch would resume at %d (%t), want %d", what, got, ok, want)
	}
}

func TestWatchDeliversEachMatchingChangeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock skewedClock
		c := newTable(t, projectiontest.NewLog(), true, 1<<20, clock.option)
		c.run(transaction(
			Request{Op: Put, Key: "ab"}, Request{Op: Put, Key: "b"}, Request{Op: Put, Key: "a"},
			Request{Op: Put, Key: "ac", TTL: time.Minute}, Request{Op: CounterAdd, Key: "a"},
		))
		clock.setAhead(time.Hour)
		cases := []struct {
			r            WatchRequest
			past, future string
			w            *Watch
		}{
			{r: WatchRequest{Key: "a", From: ids.NoOffset}, future: "-a@5"},
			{r: WatchRequest{Key: "a", From: 0}, past: "a@2", future: "-a@5"},
			{r: WatchRequest{Key: "a", From: 5}, future: "-a@5"},
			{r: WatchRequest{Key: "a", From: ids.NoOffset, Retained: true}, past: "a@2", future: "-a@5"},
			{r: WatchRequest{Key: "a", Prefix: true, From: 1}, past: "a@2 ac@3", future: "-a@5 ac@8"},
			{
				r:    WatchRequest{Key: "a", Prefix: true, From: ids.NoOffset, Retained: true},
				past: "ab@0 a@2", future: "-a@5 ac@8",
			},
			{r: WatchRequest{Key: "c", Prefix: true, From: ids.NoOffset, Retained: true}},
		}
		for i := range cases {
			test := &cases[i]
			test.w = c.watch(test.r)
			if test.w.ResumeOffset != 5 || test.w.Resnapshot {
				t.Errorf("%+v: ResumeOffset %d, Resnapshot %t", test.r, test.w.ResumeOffset, test.w.Resnapshot)
			}
			if want := strings.Count(test.past, "@"); test.r.Retained && test.w.SnapshotCount != want {
				t.Errorf("%+v: %d current values are announced, want %d", test.r, test.w.SnapshotCount, want)
			}
			c.wantEvents(fmt.Sprintf("%+v", test.r), test.w, test.past)
		}
		c.run(transaction(
			Request{Op: Delete, Key: "a"}, Request{Op: Put, Key: "b"}, Request{Op: CounterAdd, Key: "a"},
			Request{Op: Put, Key: "ac"},
		))
		for _, test := range cases {
			c.wantEvents(fmt.Sprintf("%+v", test.r), test.w, test.future)
			testutil.Must(t, test.w.Read(t.Context(), func(e Event) { t.Errorf("%+v: then read %+v", test.r, e) }))
		}
	})
}

func TestWatchRejectsInvalidRequests(t *testing.T) {
	durable, key := newTable(t, projectiontest.NewLog(), true, 1<<20), strings.Repeat("k", MaxKeyBytes)
	durable.watch(WatchRequest{Key: key})
	if _, err := durable.Watch(t.Context(), WatchRequest{Key: key + "k"}); !errors.Is(err, errKeyTooLong) {
		t.Errorf("long key: got %v, want %v", err, errKeyTooLong)
	}
	inMemory := newTable(t, projectiontest.NewLog(), false, 1<<20)
	if _, err := inMemory.Watch(t.Context(), WatchRequest{Key: key}); !errors.Is(err, errNotDurable) {
		t.Errorf("in-memory cache: got %v, want %v", err, errNotDurable)
	}
}

func TestWaitReturnsWhenAChangeIsCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTable(t, projectiontest.NewLog(), true, 1<<20)
		w, woken := c.watch(WatchRequest{Key: "k", From: ids.NoOffset}), make(chan error, 1)
		wait := func() {
			_, err := w.Wait(t.Context())
			woken <- err
		}
		go wait()
		if c.start(Request{Op: Put, Key: "other"}); len(woken) > 0 {
			t.Fatal("a change to another key ended the wait")
		}
		c.start(Request{Op: Put, Key: "k"})
		testutil.Must(t, <-woken)
		c.wantEvents("after the wait", w, "k@1")
		go wait()
		synctest.Wait()
		c.store.Close(t.Context())
		if err := <-woken; !errors.Is(err, projection.ErrClosed) {
			t.Errorf("after Close: got %v, want %v", err, projection.ErrClosed)
		}
	})
}

func TestReadLoadsNoMoreThanWaitAnnounced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTable(t, projectiontest.NewLog(), true, 1<<20)
		w := c.watch(WatchRequest{Prefix: true, From: ids.NoOffset})
		readAll := func(what string, events int) {
			for events > 0 {
				reserved, err := w.Wait(t.Context())
				testutil.Must(t, err)
				var loaded int64
				testutil.Must(t, w.Read(t.Context(), func(e Event) {
					loaded += int64(len(e.Key) + len(e.Value))
					events--
				}))
				if loaded > reserved {
					t.Errorf("%s: a page has %d bytes, but only %d were reserved for it", what, loaded, reserved)
				}
			}
		}
		var puts []Request
		for i := range 40 {
			key := fmt.Sprintf("%02000d", i)
			puts = append(puts, Request{Op: Put, Key: key, Value: make([]byte, 4000), TTL: time.Second})
		}
		c.burst(puts...)
		readAll("burst", len(puts))
		readAll("expiry", len(puts))
		c.run(Request{Op: Put, Value: make([]byte, 1<<16)})
		c.run(Request{Op: Put})
		readAll("large value", 2)
	})
}

func TestWatchResumesOnTheNextLeaderWithoutGapOrDuplicate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, 2)
		first, second := cluster.nodes[0].table(t, 1<<20), cluster.nodes[1].table(t, 1<<20)
		r := WatchRequest{Key: "k", From: ids.NoOffset}
		idle, slow := first.watch(r), first.watch(r)
		first.run(Request{Op: Put, Key: "k"})
		first.wantEvents("first leader", idle, "k@0")
		first.run(Request{Op: Put, Key: "other"})
		cluster.assign(cluster.nodes[1]) // its control batch takes offset 2
		follow()
		second.run(Request{Op: Put, Key: "other"})
		second.run(Request{Op: Put, Key: "k"})
		follow()
		for w, want := range map[*Watch]struct {
			from   ids.Offset
			events string
		}{idle: {2, "k@4"}, slow: {0, "k@0 k@4"}} {
			_, waitErr := w.Wait(t.Context())
			readErr := w.Read(t.Context(), func(Event) {})
			if errcode.Of(waitErr) != errcode.NotLeader || !errors.Is(readErr, waitErr) || w.Ended() == nil {
				t.Errorf("on the old leader: got %v and %v, want NotLeader errors", waitErr, readErr)
			}
			wantPosition(t, "on the old leader", w, want.from)
			resumed := second.watch(WatchRequest{Key: "k", From: want.from})
			if second.wantEvents("second leader", resumed, want.events); resumed.Resnapshot {
				t.Error("the change of leader reset the watch")
			}
		}
	})
}

func TestEndedWatchDoesNotSkipTheChangesOfALaterTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c := newTable(t, l, true, 1<<20)
		w := c.watch(WatchRequest{From: ids.NoOffset})
		l.Lead()
		synctest.Wait()
		c.run(Request{Op: Put})
		w.skipOtherKeys() // Wait may have received a tick just before the term ended
		wantPosition(t, "after the term", w, 0)
	})
}

func TestIdleWatchReportsItsProgressPastOtherKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 5 * time.Second
		c := newTable(t, projectiontest.NewLog(), true, 1<<20)
		progresses := func(w *Watch) bool {
			ctx, cancel := context.WithTimeout(t.Context(), interval+time.Second)
			defer cancel()
			size, err := w.Wait(ctx)
			return size == 0 && err == nil
		}
		c.run(Request{Op: Put, Key: "other"})
		live := c.watch(WatchRequest{Key: "k", From: ids.NoOffset, ProgressInterval: interval})
		resumed := c.watch(WatchRequest{Key: "k", From: 0, ProgressInterval: interval})
		c.wantEvents("resumed", resumed, "")
		if progresses(live) || !progresses(resumed) {
			t.Error("only the watch that has passed a record has progress to report")
		}
		c.run(Request{Op: Put, Key: "other"})
		if !progresses(live) || progresses(live) {
			t.Error("a change to another key must be reported once")
		}
		wantPosition(t, "after the report", live, 2)
		c.run(Request{Op: Put, Key: "k"})
		c.run(Request{Op: Put, Key: "other"})
		live.skipOtherKeys() // Wait may have received a tick just before the change
		c.wantEvents("after a tick", live, "k@2")
	})
}

func TestCompactionNeverHidesAChangeFromAWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newCluster(t, 1).nodes[0]
		c := n.table(t, 1<<20)
		c.run(Request{Op: Put, Key: "kept"})
		start := c.watch(WatchRequest{From: ids.NoOffset}).ResumeOffset
		slow := c.watch(WatchRequest{Key: "k", From: ids.NoOffset})
		idle := c.watch(WatchRequest{Key: "idle", Prefix: true, From: ids.NoOffset})
		c.run(Request{Op: Put, Key: "k"})
		retained := c.watch(WatchRequest{Key: "k", From: ids.NoOffset, Retained: true})
		for range 8 {
			c.run(Request{Op: Put, Key: "k", Value: largeValue(0)})
		}
		n.compact(t)
		for name, w := range map[string]*Watch{"changes": slow, "current values": retained} {
			err := w.Read(t.Context(), func(e Event) { t.Errorf("%s: got offset %d after a gap", name, e.Offset) })
			if lagged, ok := errors.AsType[*LaggedError](err); !ok || lagged.ResumeFrom != start {
				t.Errorf("%s: got %v, want a LaggedError at offset %d", name, err, start)
			}
		}
		last := start + 8
		for from, resnapshot := range map[ids.Offset]bool{start - 1: true, start: true, last: false} {
			w := c.watch(WatchRequest{Key: "k", From: from})
			if _, resumable := w.Position(); w.Resnapshot != resnapshot || resumable == resnapshot {
				t.Errorf("from %d: Resnapshot is %t and resumable is %t", from, w.Resnapshot, resumable)
			}
			c.wantEvents(fmt.Sprint("from ", from), w, fmt.Sprint("k@", last))
		}
		c.run(Request{Op: Put, Key: "idle"})
		c.wantEvents("watch of other keys", idle, fmt.Sprint("idle@", last+1))
	})
}

func TestFailedReadIsNotMistakenForCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTable(t, projectiontest.NewLog(), true, 1<<20)
		c.run(Request{Op: Put})
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		for _, r := range []WatchRequest{{From: 0}, {From: ids.NoOffset, Retained: true}} {
			if err := c.watch(r).Read(cancelled, func(Event) {}); !errors.Is(err, context.Canceled) {
				t.Errorf("%+v: got %v, want %v", r, err, context.Canceled)
			}
		}
		for range 20 { // the wait for a slot or the read itself fails, at random
			if _, err := c.Watch(cancelled, WatchRequest{From: 0}); !errors.Is(err, context.Canceled) {
				t.Fatalf("new watch: got %v, want %v", err, context.Canceled)
			}
		}
	})
}

func TestWatchReleasesItsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTable(t, projectiontest.NewLog(), true, 1<<20)
		c.run(Request{Op: Put, Key: "k"})
		memory, r := c.store.opts.Memory, WatchRequest{Key: "k", From: ids.NoOffset, Retained: true}
		idle := memory.Used()
		open := func(r WatchRequest) *Watch {
			w, err := c.Watch(t.Context(), r)
			testutil.Must(t, err)
			return w
		}
		read := open(r)
		if c.wantEvents("snapshot", read, "k@0"); memory.Used() != idle {
			t.Errorf("a snapshot that was read keeps %d bytes", memory.Used()-idle)
		}
		for i := range 3 {
			open(WatchRequest{Key: strconv.Itoa(i)}).Close()
		}
		open(r).Close()
		c.run(Request{Op: Put, Key: "k"})
		c.wantEvents("after other watches were closed", read, "k@1")
		if read.Encode(Event{Key: "k", Offset: 1}, func(Event) []byte { return []byte("k") }); memory.Used() == idle {
			t.Error("the remaining watch no longer shares its encodings")
		}
		read.Close()
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := c.Watch(cancelled, WatchRequest{From: 0}); err == nil {
			t.Fatal("a cancelled watch started")
		}
		testutil.Must(t, c.runtime.Do(func(m *machine, _ *projection.Tx) error {
			if memory.Used() != idle || len(m.watches) > 0 {
				t.Errorf("ended watches keep %d bytes and %d registrations", memory.Used()-idle, len(m.watches))
			}
			return nil
		}))
	})
}
