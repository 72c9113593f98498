package log

import (
	"bytes"
	"errors"
	"path"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestInvalidTransferChangesNothing(t *testing.T) {
	first, corrupt := recordbatch.Empty(0, 2, 3), recordbatch.Empty(2, 2, 3)
	corrupt[30]++
	then := func(b []byte) []Chunk { return []Chunk{{Data: first}, {Data: b}} }
	for name, transfer := range map[string]Transfer{
		"earlier transfer lost": {From: 2, End: 4, CompactedEnd: 9},
		"inner gap":             {End: 5, Chunks: then(recordbatch.Empty(3, 2, 3))},
		"trailing gap":          {End: 5, CompactedEnd: 4, Chunks: then(nil)},
		"overlap":               {End: 3, Chunks: then(recordbatch.Empty(1, 2, 3))},
		"older epoch":           {End: 4, Chunks: then(recordbatch.Empty(2, 2, 2))},
		"checksum":              {End: 4, Chunks: then(corrupt)},
		"incomplete batch":      {End: 4, Chunks: then(corrupt[:40])},
	} {
		l := newEnv(t, vfstest.NewMem()).open()
		if err := l.AppendTransfer(&transfer); err == nil || l.Bounds().End != 0 {
			t.Errorf("%s: error %v, %+v", name, err, l.Bounds())
		}
	}
}

func TestTransferResumesInsideFilledGap(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	mustAppend(t, l, batchSpec{records: 2, epoch: 3})
	if err := l.AppendTransfer(&Transfer{From: 2, End: 9, Chunks: []Chunk{{Data: recordbatch.Empty(0, 9, 3)}}}); err != nil {
		t.Fatal(err)
	}
	if got := mustReadAll(t, l, 2); len(got) != 1 || !bytes.Equal(got[0], recordbatch.Empty(2, 7, 3)) {
		t.Errorf("got batches %x, want one empty batch for [2, 9)", got)
	}
}

func isSegmentWrite(op vfstest.Op) bool {
	return op.Kind == vfstest.OpWrite && path.Ext(op.Path) == segmentSuffix
}

// receive sends follower the rest of leader in a single chunk, as the transport does.
func receive(t *testing.T, follower, leader *Log) error {
	t.Helper()
	from := follower.Bounds().End
	data := slices.Concat(mustReadAll(t, leader, from)...)
	return follower.AppendTransfer(&Transfer{From: from, End: leader.Bounds().End, Chunks: []Chunk{{Data: data}}})
}

func TestTransferWritesConsecutiveBatchesInOneCall(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	leader, follower := newEnv(t, vfstest.NewMem()).open(), newEnv(t, disk).open()
	mustAppend(t, leader, batchSpec{})
	mustAppend(t, follower, batchSpec{})
	appendMany(t, leader, 10)

	disk.Add(vfstest.Rule{Match: isSegmentWrite, Err: syscall.EIO, ShortWrite: true})
	if err := receive(t, follower, leader); !errors.Is(err, ErrNothingWritten) || follower.Bounds().End != 1 {
		t.Fatalf("after a short write: %v, %+v", err, follower.Bounds())
	}
	disk.Clear()
	disk.Add(vfstest.Rule{Match: isSegmentWrite, Nth: 2, Err: syscall.EIO})
	if err := receive(t, follower, leader); err != nil {
		t.Fatalf("there was a second write: %v", err)
	}
	for from := range leader.Bounds().End {
		wantBatches(t, mustReadAll(t, follower, from), mustReadAll(t, leader, from))
	}
}

func TestTransferReproducesSegmentsEpochsAndProducers(t *testing.T) {
	small := withConfig(func(c *Config) { c.SegmentBytes, c.SegmentAge = 1000, time.Second })
	disk := vfstest.NewMem()
	leader, follower := newEnv(t, vfstest.NewMem(), small).open(), newEnv(t, disk, small).open()
	var last batchSpec
	for i := range 60 {
		last = batchSpec{
			size: i % 7 * 30, timestamp: int64(1 + i/9*2000), epoch: ids.LeaderEpoch(i / 13),
			producer: &recordbatch.Producer{ID: 1, BaseSequence: int32(i)},
		}
		mustAppend(t, leader, last)
	}
	if err := receive(t, follower, leader); err != nil {
		t.Fatal(err)
	}
	recovered := newEnv(t, disk.ProcessKillImage(), small).open()
	for name, l := range map[string]*Log{"follower": follower, "after a crash": recovered} {
		wantBatches(t, mustReadAll(t, l, 0), mustReadAll(t, leader, 0))
		sameBase := func(a, b *segment) bool { return a.base == b.base }
		if !slices.EqualFunc(l.view.Load().segments, leader.view.Load().segments, sameBase) {
			t.Errorf("%s: the segments differ from the leader's", name)
		}
		for off := range leader.Bounds().End {
			if got, want := l.EpochAt(off), leader.EpochAt(off); got != want {
				t.Errorf("%s: offset %d has epoch %d, want %d", name, off, got, want)
			}
		}
		if !mustAppend(t, l, last).Duplicate {
			t.Errorf("%s: a retry of the last batch was stored again", name)
		}
	}
}

func TestTransferFillsGapBetweenBatchesOfOneChunk(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	mustAppend(t, l, batchSpec{})
	before, gap, after := recordbatch.Empty(1, 2, 0), recordbatch.Empty(3, 4, 0), recordbatch.Empty(7, 2, 0)
	chunks := []Chunk{{Data: slices.Concat(before, after)}}
	if err := l.AppendTransfer(&Transfer{From: 1, End: 9, CompactedEnd: 9, Chunks: chunks}); err != nil {
		t.Fatal(err)
	}
	wantBatches(t, mustReadAll(t, l, 1), [][]byte{before, gap, after})
}

func TestTransferOnFullDiskStopsAtFirstBatchThatMayNotUseReserve(t *testing.T) {
	e, reserve := newEnvWithReserve(t)
	e.config.ReserveUse = ReserveForTombstones
	leader, follower := newEnv(t, vfstest.NewMem()).open(), e.open()
	mustAppend(t, follower, batchSpec{key: "k"})
	for _, tombstone := range []bool{false, true, false} {
		mustAppend(t, leader, batchSpec{key: "k", tombstone: tombstone})
	}
	reserve.Release()
	if err := receive(t, follower, leader); !errors.Is(err, errDiskFull) || follower.Bounds().End != 2 {
		t.Errorf("got %v, %+v; want only the tombstone", err, follower.Bounds())
	}
}
