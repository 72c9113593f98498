package log

import (
	"bytes"
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
)

// damageIndexEntries damages the index file of a sealed segment, and leaves its header valid.
func (d storedLog) damageIndexEntries(base ids.Offset) {
	d.flip(base, indexSuffix, len(readFile(d.t, d.Mem, offsetName(testDir, base, indexSuffix)))-1)
}

func TestSyncedSegmentMustEndWhereTheNextStarts(t *testing.T) {
	resize := func(size int) func(storedLog) { return func(d storedLog) { d.resize(4, size) } }
	runRecoveryCases(t, []recoveryCase{
		{
			name: "no_index", mark: 12, damage: func(d storedLog) { d.remove(indexSuffix, 4) },
			want: opensWith(12, 0, 4, 8),
		},
		{name: "empty_file", mark: 12, damage: resize(0), want: rejectedAt(4, 0)},
		{name: "missing_batch", mark: 12, damage: resize(secondBatchPos), want: rejectedAt(4, secondBatchPos)},
		{name: "extra_bytes", mark: 12, damage: resize(segmentEndPos + 1), want: rejectedAt(4, segmentEndPos)},
		{
			name: "missing_segment", mark: 12, damage: func(d storedLog) { d.remove(segmentSuffix, 4) },
			want: rejectedAt(0, segmentEndPos),
		},
	})
}

func TestGapIsTheEndOfTheLogOnlyFromTheMarkOn(t *testing.T) {
	cut := func(d storedLog) { d.resize(4, secondBatchPos) }
	const baseField = 12 // in the segment header
	runRecoveryCases(t, []recoveryCase{
		{name: "at_the_mark", mark: 6, damage: cut, want: opensWith(6, 0, 4)},
		{name: "below_the_mark", mark: 8, damage: cut, want: rejectedAt(8, baseField)},
		{name: "lost_journal", mark: lostMark, verifyAll: true, damage: cut, want: rejectedAt(8, baseField)},
	})
}

// A segment that is sealed after its records were deleted has an index without epochs.
func TestSegmentBelowTheLogStartIsLoadedFromItsIndex(t *testing.T) {
	disk, read := segmentReads(vfstest.NewMem())
	e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = segmentEndPos }))
	l := e.open()
	for _, base := range []ids.Offset{0, 2, 4} {
		mustAppend(t, l, storedBatch(base))
	}
	testutil.Must(t, l.AdvanceStart(5))
	if _, l = e.restart(l, true); *read > 0 || l.Bounds().End != 6 || l.EpochAt(5) != 2 {
		t.Errorf("read %d bytes of records, and got %+v", *read, l.Bounds())
	}
}

func TestRecoveryReplacesAnIndexThatContradictsTheLog(t *testing.T) {
	for name, tc := range map[string]struct {
		mark   ids.Offset
		change func(*indexHeader)
	}{
		"epoch_decreases":            {12, func(h *indexHeader) { h.epochs = epochTable{{0, 4}} }},
		"another_file":               {12, func(h *indexHeader) { h.identity++ }},
		"another_file_past_the_mark": {2, func(h *indexHeader) { h.identity++ }},
	} {
		t.Run(name, func(t *testing.T) {
			d := newStoredLog(t, tc.mark)
			file := offsetName(testDir, 4, indexSuffix)
			want := readFile(t, d.Mem, file)
			head, x, err := readIndexFile(d.Mem, file)
			testutil.Must(t, err)
			tc.change(&head)
			overwriteFile(t, d.Mem, file, appendIndexFile(nil, head, x.view()))
			testutil.Must(t, newEnv(t, d.Mem).open().Close(true))
			if !bytes.Equal(readFile(t, d.Mem, file), want) {
				t.Error("the index was not restored")
			}
		})
	}
}

// The batch checksums do not cover leader epochs. Those of the index and of the durable mark do.
func TestChangedEpochOfASyncedBatchIsLocated(t *testing.T) {
	change := func(base ids.Offset, epoch int32, positions ...int) func(storedLog) {
		return func(d storedLog) { d.setEpoch(base, epoch, positions...) }
	}
	cases := []recoveryCase{
		{name: "sealed_first_batch", damage: change(4, 1, firstBatchPos), want: rejectedAt(4, firstBatchPos)},
		{name: "sealed_last_batch", damage: change(4, 3, secondBatchPos), want: rejectedAt(4, secondBatchPos)},
		{name: "fewer_index_entries", damage: change(4, 3, secondBatchPos), want: func(d storedLog, setup envOption) {
			d.wantRejected(4, firstBatchPos, setup, withConfig(func(c *Config) { c.IndexIntervalBytes = segmentEndPos }))
		}},
		{name: "active_last_batch", damage: change(8, 4, secondBatchPos), want: rejectedAt(8, secondBatchPos)},
		{name: "active_raised", damage: change(8, 4, firstBatchPos, secondBatchPos), want: rejectedAt(8, firstBatchPos)},
		{
			name: "active_lowered", damage: change(8, 2, firstBatchPos, secondBatchPos),
			want: rejectedAt(8, secondBatchPos),
		},
	}
	for i := range cases {
		cases[i].mark, cases[i].verifyAll = 12, true
	}
	runRecoveryCases(t, cases)
}

func TestMismatchedIndexOfASegmentPastTheMarkIsReplaced(t *testing.T) {
	d := newStoredLog(t, 6)
	d.setEpoch(4, 3, secondBatchPos)
	e := newEnv(t, d.Mem)
	_, l := e.restart(e.open(), true, withShared(func(s *Shared) { s.VerifyAllOnOpen = true }))
	if got := mustReadAll(t, l, 0); len(got) != 6 {
		t.Errorf("read %d batches, want 6", len(got))
	}
}

// The index of a sealed segment may be in memory only while the index cache accounts for it.
func TestScannedSegmentWithAMatchingIndexStaysSealed(t *testing.T) {
	l := newEnv(t, newStoredLog(t, 2).Mem).open()
	for _, s := range l.view.Load().segments[:2] {
		if !l.isSealed(s) || s.idx.Load() != nil {
			t.Errorf("segment %d: sealed %v, index in memory %v", s.base, l.isSealed(s), s.idx.Load() != nil)
		}
	}
}

func TestSealedSegmentBecomesActiveIfTheNextIsLost(t *testing.T) {
	runRecoveryCases(t, []recoveryCase{
		{name: "intact", mark: 8, damage: func(d storedLog) { d.resize(8, 0) }, want: opensWith(8, 0, 4)},
		{name: "damaged_index", mark: 8, damage: func(d storedLog) {
			d.resize(8, 0)
			d.damageIndexEntries(4)
		}, want: opensWith(8, 0, 4)},
		{name: "damaged_batch", mark: 8, damage: func(d storedLog) {
			d.resize(8, 0)
			d.damageBatch(4, secondBatchPos)
		}, want: opensWithDamageAt(6, 8)},
		{name: "damaged_index_and_batch", mark: 8, damage: func(d storedLog) {
			d.resize(8, 0)
			d.damageIndexEntries(4)
			d.damageBatch(4, secondBatchPos)
		}, want: rejectedAt(4, secondBatchPos)},
	})
}

func TestCompactedSegmentEndsWhereItsHeaderSays(t *testing.T) {
	for name, damage := range map[string]func(storedLog, journal.Mark){
		"no_index":               func(d storedLog, _ journal.Mark) { d.remove(indexSuffix, 0) },
		"mark_before_compaction": func(d storedLog, old journal.Mark) { d.setMark(old); d.remove(indexSuffix, 0) },
		"active_with_damaged_index": func(d storedLog, old journal.Mark) {
			d.setMark(old)
			d.resize(3, 0)
			d.damageIndexEntries(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d, old := newCompactedLog(t)
			damage(d, old)
			l := newEnv(t, d.Mem).open()
			if got := slices.Collect(l.Segments(0)); len(got) == 0 || got[0].End != 3 {
				t.Errorf("the segments are %+v, want the first to end at 3", got)
			}
		})
	}
}

func TestMarkFromBeforeACompactionIsNotComparedWithItsResult(t *testing.T) {
	d, _ := newCompactedLog(t)
	// The mark after the first batch, which had the size of the one that remains.
	d.setMark(journal.Mark{End: 1, Bytes: int64(len(d.read(0)))})
	if b := newEnv(t, d.Mem).open().Bounds(); b.End != 4 {
		t.Errorf("got %+v, want the end offset 4", b)
	}
}

func TestBatchesOfACompactedSegmentMustBeWithinItsRange(t *testing.T) {
	moveBatch := func(base int64) storedLog {
		d, _ := newCompactedLog(t)
		d.remove(indexSuffix, 0)
		b := d.read(0)
		recordbatch.SetBaseOffset(b[firstBatchPos:], base)
		d.write(0, b)
		return d
	}
	newEnv(t, moveBatch(2).Mem).open()
	d := moveBatch(3)
	d.wantRejected(0, int64(len(d.read(0))))
}

// A scan that was cut short cannot tell where the missing batches begin.
func TestMissingEndOfACompactedSegmentIsReportedOnlyAfterAWholeScan(t *testing.T) {
	d, _ := newCompactedLog(t)
	d.resize(0, len(d.read(0))-1)
	disk := vfstest.NewFault(d.Mem, vfstest.Rule{Err: syscall.EIO, Match: readsBatches(0)})
	if _, err := newEnv(t, disk).tryOpen(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Open = %v, want EIO", err)
	}
	d.wantRejected(0, firstBatchPos)
}

func TestCompactedSegmentIsNeverTruncated(t *testing.T) {
	d, _ := newCompactedLog(t)
	d.setMark(journal.Mark{})
	d.damageBatch(0, firstBatchPos)
	d.wantRejected(0, firstBatchPos)
}

func TestRecoverySyncsTheBatchesOfTransactions(t *testing.T) {
	for _, transactional := range []bool{false, true} {
		option := withShared(func(s *Shared) { s.SyncTransactions = true })
		e := newEnv(t, vfstest.NewMem(), option)
		l := e.open()
		wantSyncEnd, wantDurable := ids.Offset(0), ids.Offset(0)
		if transactional {
			beginTransaction(t, l, 1, "k", "v")
			wantSyncEnd, wantDurable = 1, 2
		}
		mustAppend(t, l, batchSpec{})
		_, l = e.restart(l, false, option)
		if b := l.Bounds(); b.SyncEnd != wantSyncEnd || b.DurableEnd != wantDurable {
			t.Errorf("transactional %v: got %+v", transactional, b)
		}
	}
}
