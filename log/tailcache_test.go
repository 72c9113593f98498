package log

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestTailCacheRead(t *testing.T) {
	pool := buf.NewPool(1 << 20)
	c := NewTailCache(nil, 1<<20, pool, nil)
	var log tailLog
	for i := range ids.Offset(10) {
		c.insert(&log, 10+i*2, 12+i*2, 0, bytes.Repeat([]byte{byte(i)}, 100), nil)
	}
	tests := []struct {
		name        string
		from, limit ids.Offset
		maxBytes    int
		minOneBatch bool
		first, n    int // batches
		miss        bool
	}{
		{name: "all", from: 10, limit: 30, maxBytes: 1 << 20, first: 0, n: 10},
		{name: "inside_a_batch", from: 13, limit: 30, maxBytes: 1 << 20, first: 1, n: 9},
		{name: "below", from: 9, limit: 30, maxBytes: 1 << 20, miss: true},
		{name: "at_the_end", from: 30, limit: 30, maxBytes: 1 << 20, miss: true},
		{name: "limit_inside_a_batch", from: 10, limit: 17, maxBytes: 1 << 20, first: 0, n: 3},
		{name: "bytes", from: 10, limit: 30, maxBytes: 350, first: 0, n: 3},
		{name: "too_few_bytes", from: 10, limit: 30, maxBytes: 99, first: 0, n: 0},
		{name: "min_one_batch", from: 12, limit: 30, maxBytes: 1, minOneBatch: true, first: 1, n: 1},
		{name: "min_one_batch_beyond_limit", from: 12, limit: 13, maxBytes: 1, minOneBatch: true, first: 1, n: 0},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			chunks, n, ok := c.read(&log, tc.from, tc.limit, tc.maxBytes, tc.minOneBatch, nil)
			if ok == tc.miss {
				t.Fatalf("found: %v", ok)
			}
			var got, want []byte
			for _, ch := range chunks {
				got = append(got, ch.Data...)
				ch.Ref.Release()
			}
			for i := range tc.n {
				want = append(want, bytes.Repeat([]byte{byte(tc.first + i)}, 100)...)
			}
			if !bytes.Equal(got, want) || n != len(want) {
				t.Errorf("got %d bytes (n = %d), want %d", len(got), n, len(want))
			}
			if tc.n > 1 && len(chunks) != 1 {
				t.Errorf("got %d chunks for adjacent batches, want 1", len(chunks))
			}
			if span, ok := c.bytesBetween(&log, tc.from, tc.limit, 1<<20); ok == tc.miss ||
				ok && tc.maxBytes == 1<<20 && span != n {
				t.Errorf("bytesBetween = %d, %v", span, ok)
			}
		})
	}
}

// Only a batch that fills most of a buffer retains it. Each entry is charged for all the memory that it keeps alive.
func TestTailCacheRetainsLargeBuffers(t *testing.T) {
	pool := buf.NewPool(1 << 30)
	c := NewTailCache(nil, 4<<20, pool, nil)
	var a, b tailLog
	owner := pool.Get(1 << 20)
	c.insert(&a, 0, 1, 0, owner.Bytes()[:600<<10], owner)
	c.insert(&b, 0, 1, 0, owner.Bytes()[600<<10:856<<10], owner)
	owner.Release()
	if used := c.Bytes(); used != 1<<20+256<<10+2*tailEntryOverhead {
		t.Errorf("%d bytes are charged for a buffer of one MiB and a copy of 256 KiB", used)
	}
	chunks, n, ok := c.read(&a, 0, 1, 1<<20, true, nil)
	if !ok || n != 600<<10 || &chunks[0].Data[0] != &owner.Bytes()[0] {
		t.Fatal("the batch was copied")
	}
	for i := range ids.Offset(10) {
		more := pool.Get(1 << 20)
		c.insert(&b, 1+i, 2+i, 0, more.Bytes(), more)
		more.Release()
	}
	if c.Bytes() > 4<<20 {
		t.Errorf("%d bytes are held", c.Bytes())
	}
	if _, _, ok := c.read(&a, 0, 1, 1<<20, true, nil); ok {
		t.Error("the oldest entry is still there")
	}
	if kept := pool.IdleBytes(); kept == 0 {
		t.Error("no buffer was returned to the pool")
	}
	before := pool.IdleBytes()
	chunks[0].Ref.Release()
	if pool.IdleBytes() == before {
		t.Error("the last Release did not return the buffer to the pool")
	}
	c.removeLog(&a)
	c.removeLog(&b)
	if c.Bytes() != 0 {
		t.Errorf("%d bytes are charged after all logs were removed", c.Bytes())
	}
	c.insert(&a, 5, 6, 0, []byte("late"), nil)
	if _, ok := a.find(5); ok {
		t.Error("a batch was cached for a removed log")
	}
}

func TestTailCacheDrop(t *testing.T) {
	c := NewTailCache(nil, 1<<20, buf.NewPool(1<<20), nil)
	var log tailLog
	for i := range ids.Offset(5) {
		c.insert(&log, i, i+1, 0, make([]byte, 50), nil)
	}
	c.drop(&log, 3)
	if _, ok := log.find(3); ok || log.entries.len() != 3 {
		t.Errorf("%d entries", log.entries.len())
	}
	c.insert(&log, 3, 9, 0, make([]byte, 50), nil)
	if _, n, ok := c.read(&log, 2, 9, 1000, true, nil); !ok || n != 100 {
		t.Errorf("%d bytes, %v", n, ok)
	}
	c.insert(&log, 9, 10, 0, make([]byte, 1<<20), nil) // too large to cache, so earlier entries are dropped too
	if log.entries.len() != 0 || c.Bytes() != 0 {
		t.Errorf("%d entries, %d bytes", log.entries.len(), c.Bytes())
	}
	off := NewTailCache(nil, -1, buf.NewPool(1<<20), nil)
	off.insert(&log, 10, 11, 0, []byte("x"), nil)
	if log.entries.len() != 0 {
		t.Error("a disabled cache stored a batch")
	}
}

// Reads must match the model while another log's appends evict cached batches.
func TestReadsDuringTailCacheEviction(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 9))
	e := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Tail = NewTailCache(nil, 20_000, s.Pool, nil) }))
	a, b := e.open(), e.openAt(testTopicDir+"/1", 1)
	m := newModel()
	for range 600 {
		if rnd.IntN(3) == 0 {
			mustAppend(t, b, batchSpec{size: rnd.IntN(3000)})
			continue
		}
		in := batchSpec{records: 1 + rnd.IntN(3), size: rnd.IntN(1500)}.input(t)
		if rnd.IntN(2) == 0 {
			owner := e.shared.Pool.Get(len(in.Batch))
			copy(owner.Bytes(), in.Batch)
			in.Batch, in.Owner = owner.Bytes(), owner
		}
		if err := m.append(a, in); err != nil {
			t.Fatal(err)
		}
		in.Owner.Release()
		if rnd.IntN(10) == 0 {
			if err := m.check(a, m.end); err != nil {
				t.Fatal(err)
			}
		}
	}
	if used := e.shared.Tail.Bytes(); used > 20_000 {
		t.Errorf("%d bytes are held", used)
	}
	if err := a.Close(false); err != nil {
		t.Fatal(err)
	}
	if err := b.Close(false); err != nil {
		t.Fatal(err)
	}
	if used := e.shared.Tail.Bytes(); used != 0 {
		t.Errorf("%d bytes of closed logs", used)
	}
}

func TestTailCacheEvictsToFitParentBudget(t *testing.T) {
	parent := budget.New(1000)
	c := NewTailCache(parent, 1<<20, buf.NewPool(1<<20), nil)
	var log tailLog
	for i := range ids.Offset(100) {
		c.insert(&log, i, i+1, 0, make([]byte, 100), nil)
	}
	if used := parent.Used(); used == 0 || used > parent.Limit() || used != c.Bytes() {
		t.Errorf("parent is charged %d of %d bytes; the cache holds %d", used, parent.Limit(), c.Bytes())
	}
}

func TestIdleTailCacheShrinksWhenOtherComponentsNeedMemory(t *testing.T) {
	const total = 16 << 20
	node := budget.NewNode(total)
	go node.Reclaim(t.Context())
	c := NewTailCache(node.Share(budget.TailCache), total, buf.NewPool(1<<20), nil)
	var log tailLog
	for i := range ids.Offset(total / 8000) {
		c.insert(&log, i, i+1, 0, make([]byte, 8000), nil)
	}
	if c.Bytes() < total/2 {
		t.Fatalf("the cache holds %d bytes on an idle node", c.Bytes())
	}
	node.Share(budget.Producers).Charge(total / 2)
	testutil.Eventually(t, "the cache shrinks", func() bool { return c.Bytes() < total/4 })
}

func TestCompactionInvalidatesTailCache(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction),
		func(e *env) { e.shared.Tail = NewTailCache(nil, 0, e.shared.Pool, testMetrics) })
	l := e.open()
	for _, value := range []string{"1", "2", "3"} {
		if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 100, "a", value)); err != nil {
			t.Fatal(err)
		}
	}
	rollAndSeal(t, l)
	if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 500, "b", "active")); err != nil {
		t.Fatal(err)
	}
	if got := mustReadRecords(t, l, 0); len(got) != 4 {
		t.Fatalf("%d records before compaction, want 4", len(got))
	}
	if res := e.syncAndMaintain(l); res.Compacted != 1 {
		t.Fatalf("result %+v, want one segment compacted", res)
	}
	want := []testRecord{{2, 100, "a", "3", false}, {3, 500, "b", "active", false}}
	if diff := cmp.Diff(want, mustReadRecords(t, l, 0)); diff != "" {
		t.Errorf("after compaction (-want +got):\n%s", diff)
	}
	if _, err := l.Append(keyedBatch(t, recordbatch.BuilderOptions{}, 600, "c", "later")); err != nil {
		t.Fatal(err)
	}
	want = append(want, testRecord{4, 600, "c", "later", false})
	if diff := cmp.Diff(want, mustReadRecords(t, l, 0)); diff != "" {
		t.Errorf("after a further append (-want +got):\n%s", diff)
	}
}

func TestTailCacheDoesNotLeakRemovedLogs(t *testing.T) {
	c := NewTailCache(nil, 1<<20, buf.NewPool(1<<20), nil)
	var kept tailLog
	for i := range ids.Offset(20) {
		c.insert(&kept, i, i+1, 0, make([]byte, 100), nil)
	}
	for range 2000 {
		var log tailLog
		for i := range ids.Offset(10) {
			c.insert(&log, i, i+1, 0, make([]byte, 100), nil)
		}
		c.removeLog(&log)
	}
	if n := c.order.len(); n > 2*20+maxStaleOrderEntries {
		t.Errorf("%d elements for 20 entries", n)
	}
	if c.live != 20 || kept.entries.len() != 20 {
		t.Errorf("cache has %d entries and the open log has %d, want 20 each", c.live, kept.entries.len())
	}
	// The remaining entries can still be evicted.
	var last tailLog
	for i := range ids.Offset(20_000) {
		c.insert(&last, i, i+1, 0, make([]byte, 100), nil)
	}
	if kept.entries.len() != 0 || c.Bytes() > 1<<20 || c.live != last.entries.len() {
		t.Errorf("%d old entries, %d bytes, %d entries counted of %d",
			kept.entries.len(), c.Bytes(), c.live, last.entries.len())
	}
}

func TestTailCacheCountsArenasThatItSharesWithRemovedLogs(t *testing.T) {
	const limit = 1 << 20
	c := NewTailCache(nil, limit, buf.NewPool(limit), nil)
	var kept tailLog
	for i := range ids.Offset(200) {
		c.insert(&kept, i, i+1, 0, make([]byte, 100), nil)
		var temporary tailLog
		for j := range ids.Offset(8) {
			c.insert(&temporary, j, j+1, 0, make([]byte, tailArenaBytes/8), nil)
		}
		c.removeLog(&temporary)
	}
	arenas := map[*buf.Ref]bool{}
	for i := range kept.entries.len() {
		arenas[kept.entries.at(i).ref] = true
	}
	if held := len(arenas) * tailArenaBytes; held == 0 || held > limit*5/4 {
		t.Errorf("the cache holds %d bytes, and counts %d", held, c.Bytes())
	}
	if c.removeLog(&kept); c.Bytes() != 0 {
		t.Errorf("an empty cache counts %d bytes", c.Bytes())
	}
}
