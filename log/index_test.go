package log

import (
	"testing"

	"github.com/felixlog/felix/log/recordbatch"
)

func TestIndexLookup(t *testing.T) {
	x, _ := sampleIndex(10) // entries at batches 0, 4, 8
	list := x.view()
	if len(list) != 3 {
		t.Fatalf("%d entries", len(list))
	}
	for rel, want := range map[int64]int{0: 0, 1: 0, 7: 0, 8: 1, 15: 1, 16: 2, 99: 2, -1: -1} {
		if got := floorOffset(list, rel); got != want {
			t.Errorf("floorOffset(%d) = %d, want %d", rel, got, want)
		}
	}
	for pos, want := range map[int64]int{0: -1, segmentHeaderBytes: 0, segmentHeaderBytes + 399: 0, segmentHeaderBytes + 400: 1, 1 << 30: 2} {
		if got := floorPosition(list, pos); got != want {
			t.Errorf("floorPosition(%d) = %d, want %d", pos, got, want)
		}
	}
	// Timestamps cycle from 1000 to 1004, so 1004 first appears in batch 4.
	for ts, want := range map[int64]int{0: 0, 1000: 0, 1003: 0, 1004: 1, 1005: 2} {
		if got := floorTime(list, ts); got != want {
			t.Errorf("floorTime(%d) = %d, want %d", ts, got, want)
		}
	}
	if floorOffset(nil, 5) != -1 || floorTime(nil, 5) != -1 {
		t.Error("an empty index has a block")
	}
}

func TestIndexViewSurvivesGrowth(t *testing.T) {
	x := newIndex()
	old := x.view()
	prefix := make([]byte, batchPrefixBytes)
	for i := range int64(1000) {
		h := recordbatch.Header{BaseOffset: i}
		x.add(i, segmentHeaderBytes+i*100, prefix, &h, 1)
		if len(old) > 0 && old[0].pos != segmentHeaderBytes {
			t.Fatal("an entry has changed")
		}
		if i == 5 {
			old = x.view()
		}
	}
	if len(old) != 6 || len(x.view()) != 1000 || x.memory() < 1000*entryMemory {
		t.Errorf("%d and %d entries", len(old), len(x.view()))
	}
}
