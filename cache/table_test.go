package cache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

type testTable struct {
	Table
	t *testing.T
}

// newStore returns a Store with limit bytes of memory, of which in-memory caches can use a fifth.
func newStore(t *testing.T, host *projection.Host, limit int64, options ...func(*StoreOptions)) *Store {
	t.Helper()
	memory := budget.New(limit)
	opts := StoreOptions{
		Host:     host,
		Owner:    func(ids.TopicID) budget.Owner { return budget.Owner{Tenant: "t1"} },
		DiskFull: func() bool { return false },
		Memory:   memory, EvictableMemory: memory.Child(limit / 5),
		MaxValueBytes: 1 << 16, Logger: zap.NewNop(), Now: time.Now,
	}
	for _, set := range options {
		set(&opts)
	}
	s := NewStore(opts)
	t.Cleanup(func() {
		if s.Close(context.Background()); memory.Used() != 0 {
			t.Errorf("%d bytes are charged after Close", memory.Used())
		}
	})
	return s
}

func tableOf(t *testing.T, s *Store, id ids.ShardID, durable bool) testTable {
	t.Helper()
	table, err := s.Table(id, durable)
	if err != nil {
		t.Fatal(err)
	}
	return testTable{table, t}
}

func newTable(
	t *testing.T, l *projectiontest.Log, durable bool, limit int64, options ...func(*StoreOptions),
) testTable {
	t.Helper()
	host := projectiontest.NewHost(1, durable, func(ids.ShardID) (*replica.Term, error) { return l.Term() })
	return tableOf(t, newStore(t, host, limit, options...), ids.ShardID{}, durable)
}

// skewedClock is a Store's clock that a test can set. Setting it fires no timer, so an entry that expires as a result
// is not deleted until the test sleeps.
type skewedClock struct{ ahead atomic.Int64 }

func (c *skewedClock) setAhead(d time.Duration) { c.ahead.Store(int64(d)) }

func (c *skewedClock) option(o *StoreOptions) {
	o.Now = func() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }
}

// start runs r in the background until it completes or blocks.
func (c testTable) start(r Request) <-chan Result {
	result := make(chan Result, 1)
	go func() { result <- c.run(r) }()
	synctest.Wait()
	return result
}

// wantError expects r to fail with want, or to succeed if want is nil.
func (c testTable) wantError(what string, r Request, want error) {
	c.t.Helper()
	if _, err := c.Do(c.t.Context(), r); !errors.Is(err, want) {
		c.t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

// offsetOf removes the base from a version that c has issued.
func (c testTable) offsetOf(version uint64) uint64 {
	return version&math.MaxUint32 - c.historyID()
}

func (c testTable) run(r Request) Result {
	c.t.Helper()
	res, err := c.Do(c.t.Context(), r)
	if err != nil {
		c.t.Errorf("operation %d on %q: %v", r.Op, r.Key, err)
	}
	return res
}

func (c testTable) watch(r WatchRequest) *Watch {
	c.t.Helper()
	w, err := c.Watch(c.t.Context(), r)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(w.Close)
	return w
}

// drain returns the unread events of w. Values are reduced to nil or empty.
func (c testTable) drain(w *Watch) (events []Event) {
	c.t.Helper()
	for {
		if next, end, _ := w.unread(); next == end && len(w.snapshot) == 0 {
			return events
		}
		if err := w.Read(context.Background(), func(e Event) { e.Value = e.Value[:0]; events = append(events, e) }); err != nil {
			c.t.Fatal(err)
		}
	}
}

// checkOvertakenWatchLags rewinds a watch to the start of a compacted log, as if compaction had overtaken it.
func (c testTable) checkOvertakenWatchLags() {
	c.t.Helper()
	w := c.watch(WatchRequest{Prefix: true, From: ids.NoOffset})
	var err error
	for w.next = 0; err == nil && w.next < w.end; {
		err = w.Read(context.Background(), func(Event) {})
	}
	if lagged, ok := errors.AsType[*LaggedError](err); !ok || lagged.ResumeFrom != w.next {
		c.t.Errorf("got %v, want a LaggedError at offset %d", err, w.next)
	}
}

func TestOperationsAndReplay(t *testing.T) {
	testutil.SlowWithRace(t)
	l := projectiontest.NewLog()
	c, large := newTable(t, l, true, 1<<20), bytes.Repeat([]byte("v"), 2*maxInlineBytes)
	for i, step := range []struct {
		r    Request
		want Result
	}{
		{Request{Op: Get}, Result{}},
		{Request{Op: Delete}, Result{}},
		{Request{Op: PutIfVersion}, Result{}},
		{Request{Op: PutIfAbsent}, Result{Applied: true, Exists: true}},
		{Request{Op: Get}, Result{Exists: true, Value: []byte{}}},
		{Request{Op: PutIfVersion, Value: large}, Result{Applied: true, Exists: true, Version: 1}},
		{Request{Op: PutIfAbsent}, Result{Exists: true, Version: 1}},
		{Request{Op: DeleteIfVersion}, Result{Exists: true, Version: 1}},
		{Request{Op: Delete, MaxBytes: 1}, Result{NeedBytes: len(large)}},
		{Request{Op: Delete}, Result{Applied: true, Value: large}},
		{Request{Op: Put, Value: large}, Result{Applied: true, Exists: true, Version: 3}},
		{Request{Op: CounterGet}, Result{}},
		{Request{Op: CounterAdd, Delta: -5}, Result{Applied: true, Exists: true, Version: 4, Counter: -5}},
		{Request{Op: Put, Key: "gone"}, Result{Applied: true, Exists: true, Version: 5}},
		{Request{Op: DeleteIfVersion, Key: "gone", Version: 5}, Result{Applied: true}},
	} {
		got := c.run(step.r)
		if got.Version != 0 {
			got.Version = c.offsetOf(got.Version)
		}
		if diff := cmp.Diff(step.want, got); diff != "" {
			t.Fatalf("step %d (-want +got):\n%s", i, diff)
		}
	}
	for i, r := range []Request{
		{Op: CounterAdd, Delta: math.MinInt64},
		{Op: Put, Key: strings.Repeat("k", MaxKeyBytes+1)},
		{Op: Put, Value: make([]byte, 1<<17)},
	} {
		if _, err := c.Do(t.Context(), r); errcode.Of(err) != errcode.InvalidRequest {
			t.Errorf("invalid request %d: %v", i, err)
		}
	}
	if _, err := c.Watch(t.Context(), WatchRequest{From: 8}); errcode.Of(err) != errcode.OffsetOutOfRange {
		t.Errorf("watch from the future: %v", err)
	}
	resnapshots := 0
	snapshot := func(c testTable) []Result {
		w, want := c.watch(WatchRequest{Prefix: true}), 6
		if w.Resnapshot {
			resnapshots, want = resnapshots+1, 1
			c.checkOvertakenWatchLags()
		}
		if got := c.drain(w); len(got) != want {
			t.Errorf("watch from 0: got %+v, want %d events", got, want)
		}
		return []Result{c.run(Request{Op: Get}), c.run(Request{Op: CounterGet}), c.run(Request{Op: Get, Key: "gone"})}
	}
	projectiontest.CheckReplay(t, l, snapshot(c), func(l *projectiontest.Log) []Result {
		return snapshot(newTable(t, l, true, 1<<20))
	})
	if resnapshots == 0 {
		t.Error("no watch detected compaction")
	}
}

func TestUncommittedWriteIsInvisibleAndBlocksExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c, results := newTable(t, l, true, 1<<20), make(chan Result, 2)
		c.run(Request{Op: Put, TTL: time.Second})
		w := c.watch(WatchRequest{From: ids.NoOffset})
		l.Pause()
		for _, op := range []Op{Put, PutIfAbsent} {
			go func() { results <- c.run(Request{Op: op}) }()
			time.Sleep(1500 * time.Millisecond)
		}
		if len(results) > 0 || len(c.drain(w)) > 0 {
			t.Error("an uncommitted write is visible")
		}
		l.Resume()
		if a, b := <-results, <-results; a.Applied == b.Applied || c.offsetOf(a.Version) != 1 || b.Version != a.Version {
			t.Errorf("got %+v and %+v, want one winner and version 1", a, b)
		}
		time.Sleep(time.Minute)
		if got := c.drain(w); len(got) != 1 || !c.run(Request{Op: Get}).Exists {
			t.Errorf("got events %+v, want only the put", got)
		}
		l.Resign()
		if _, err := c.Do(t.Context(), Request{Op: Get}); errcode.Of(err) != errcode.NotLeader {
			t.Errorf("Get after resigning: %v", err)
		}
		if _, err := w.Wait(t.Context()); err == nil {
			t.Error("the watch outlived the term")
		}
	})
}

func TestExpiryIsRetriedAndCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := projectiontest.NewLog()
		c := newTable(t, l, true, 1<<20)
		for i := range maxExpiriesPerPass + 10 {
			c.run(Request{Op: Put, Key: strconv.Itoa(i), TTL: time.Second})
		}
		w := c.watch(WatchRequest{Prefix: true, From: ids.NoOffset})
		l.FailAppends(errDiskFull)
		time.Sleep(1500 * time.Millisecond)
		l.FailAppends(nil)
		if c.run(Request{Op: Get, Key: "0"}).Exists {
			t.Error("an expired key is readable")
		}
		for pass, want := range []int{0, maxExpiriesPerPass + 10, 0} {
			if got := len(c.drain(w)); got != want {
				t.Errorf("pass %d: got %d deletes, want %d", pass, got, want)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestTTLCountsFromTheLatestClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTable(t, projectiontest.NewLog(), true, 1<<20)
		c.store.opts.LatestNow = func() time.Time { return time.Now().Add(time.Hour) }
		if res := c.run(Request{Op: Put, Key: "lock", TTL: time.Minute}); res.TTL != time.Minute {
			t.Errorf("the writer got the TTL %v", res.TTL)
		}
		for _, want := range []bool{true, false} {
			time.Sleep(time.Hour)
			if got := c.run(Request{Op: Get, Key: "lock"}).Exists; got != want {
				t.Errorf("the key exists: %v, want %v", got, want)
			}
		}
	})
}

func TestMemoryPressure(t *testing.T) {
	const limit, keys = 100_000, 300
	value := func(i int) []byte { return fmt.Appendf(nil, "%1000d", i) }
	for _, durable := range []bool{true, false} {
		c, found := newTable(t, projectiontest.NewLog(), durable, limit), 0
		for i := range keys {
			c.run(Request{Op: Put, Key: strconv.Itoa(i), Value: value(i)})
		}
		for i := range keys {
			if bytes.Equal(c.run(Request{Op: Get, Key: strconv.Itoa(i)}).Value, value(i)) {
				found++
			}
		}
		if used := c.store.opts.Memory.Used(); used > limit/2 || found == 0 || (found == keys) != durable {
			t.Errorf("durable=%v: found %d of %d keys, using %d bytes", durable, found, keys, used)
		}
	}
}

func TestFullIndexRejectsOnlyNewKeys(t *testing.T) {
	c := newTable(t, projectiontest.NewLog(), true, 2*itemOverhead) // one key
	c.run(Request{Op: Put, Key: "a"})
	if _, err := c.Do(t.Context(), Request{Op: Put, Key: "b"}); !errors.Is(err, errNoMemory) {
		t.Errorf("got %v, want %v", err, errNoMemory)
	}
	c.run(Request{Op: Put, Key: "a"})
	c.run(Request{Op: Delete, Key: "a"})
	c.run(Request{Op: Put, Key: "b"})
}

func TestTenantCannotFillIndex(t *testing.T) {
	c := newTable(t, projectiontest.NewLog(), true, 20*itemOverhead)
	var err error
	for i := 0; err == nil; i++ {
		_, err = c.Do(t.Context(), Request{Op: Put, Key: strconv.Itoa(i)})
	}
	for _, tenant := range []string{"t1", "t2"} {
		if got := c.store.opts.Memory.For(budget.Owner{Tenant: tenant}).Admit(2 * itemOverhead); got != (tenant == "t2") {
			t.Errorf("room for a key of %s = %v", tenant, got)
		}
	}
}

func TestSnapshotsHaveTheirOwnLimit(t *testing.T) {
	const limit = 1000
	c := newTable(t, projectiontest.NewLog(), true, limit)
	c.run(Request{Op: Put})
	c.store.opts.Memory.Charge(limit) // as after a restart with a smaller budget
	r := WatchRequest{Prefix: true, From: ids.NoOffset, Retained: true}
	c.watch(r)
	c.store.opts.Memory.Release(limit)
	for c.store.snapshots.Used() < limit/10 {
		c.watch(r)
	}
	if _, err := c.Watch(t.Context(), r); !errors.Is(err, errNoSnapshotMemory) {
		t.Errorf("got %v, want %v", err, errNoSnapshotMemory)
	}
}

func FuzzDecodeRecord(f *testing.F) {
	f.Add([]byte(valueSpace+"k"), appendValue(nil, []byte("v"), 5, 1<<32))
	f.Add([]byte(counterSpace), []byte{1})
	f.Add([]byte(counterSpace+"k"), appendValue(nil, make([]byte, counterBytes), 0, 0))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		it, err := decodeRecord(&projection.Record{Key: key, Value: value})
		if err == nil && value != nil && !bytes.Equal(appendValue(nil, it.value, it.expires, it.base), value) {
			t.Errorf("%x decoded to %+v", value, it)
		}
	})
}
