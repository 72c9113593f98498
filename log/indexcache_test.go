package log

import (
	"bytes"
	"runtime"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestIndexCacheEvictsOldest(t *testing.T) {
	testutil.SlowWithRace(t)
	var c indexCache
	var all []*segment
	for i := range 5 {
		s := newSegment(ids.Offset(i))
		x := newIndex()
		prefix := make([]byte, batchPrefixBytes)
		for n := range int64(minIndexCacheBytes / entryMemory / 4) {
			h := recordbatch.Header{BaseOffset: n}
			x.add(n, segmentHeaderBytes+n*100, prefix, &h, 1)
		}
		c.add(s, x)
		c.add(s, newIndex()) // ignored, because s already has an index
		all = append(all, s)
	}
	loaded := 0
	for _, s := range all {
		if s.idx.Load() != nil {
			loaded++
		}
	}
	if loaded == 0 || loaded > 4 || all[4].idx.Load() == nil || all[0].idx.Load() != nil || c.used > minIndexCacheBytes {
		t.Errorf("%d are loaded, %d bytes", loaded, c.used)
	}
	empty := newSegment(9)
	c.track(empty) // a segment without an index is ignored
}

// A sealed segment's index is loaded on the first read, and rebuilt if its file is missing.
func TestIndexIsLoadedOnUse(t *testing.T) {
	disk, want := multiSegmentLog(t, false)
	l := newEnv(t, disk).open()
	first := l.view.Load().segments[0]
	if first.idx.Load() != nil {
		t.Error("index was loaded before the first read")
	}
	wantBatches(t, mustReadAll(t, l, 0), want)
	if first.idx.Load() == nil {
		t.Error("index was not cached after the read")
	}
	first.idx.Store(nil)
	name := offsetName(testDir, first.base, indexSuffix)
	old := readFile(t, disk, name)
	if err := disk.Remove(name); err != nil {
		t.Fatal(err)
	}
	wantBatches(t, mustReadAll(t, l, 0), want)
	if now := readFile(t, disk, name); !bytes.Equal(now, old) {
		t.Error("the rebuilt file differs")
	}
}

func TestIndexCacheDoesNotKeepDeletedSegments(t *testing.T) {
	testutil.SlowWithRace(t)
	c := &indexCache{memory: budget.New(1 << 30)}
	kept := newSegment(0)
	c.add(kept, newIndex())
	for i := range ids.Offset(10_000) {
		c.add(newSegment(i), newIndex())
		if i%100 == 0 {
			runtime.GC()
		}
	}
	if c.order.len() > 1000 || c.memory.Used() != c.used || kept.idx.Load() == nil {
		t.Errorf("%d items of %d bytes, of which %d are charged", c.order.len(), c.used, c.memory.Used())
	}
}
