package log

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestProducersAreRebuiltFromTheNewestUsableSnapshot(t *testing.T) {
	whole := opensWith(12, 0, 4, 8)
	runRecoveryCases(t, []recoveryCase{
		{name: "newest_missing", mark: 12, damage: func(d storedLog) { d.remove(producersSuffix, 8) }, want: whole},
		{name: "all_missing", mark: 12, damage: func(d storedLog) { d.remove(producersSuffix, 4, 8) }, want: whole},
		{name: "wrong_offset", mark: 12, damage: func(d storedLog) {
			from, to := offsetName(testDir, 4, producersSuffix), offsetName(testDir, 8, producersSuffix)
			testutil.Must(d.t, d.Rename(from, to))
		}, want: whole},
		{name: "covers_truncated_batches", mark: 6, damage: func(d storedLog) {
			d.resize(4, segmentEndPos-3)
		}, want: opensWith(6, 0, 4)},
		{name: "damage_before_the_snapshot", mark: 12, damage: func(d storedLog) {
			d.remove(producersSuffix, 8)
			d.damageBatch(0, secondBatchPos)
		}, want: opensWithDamageAt(2, 12)},
		{name: "damage_after_the_snapshot", mark: 12, damage: func(d storedLog) {
			d.remove(producersSuffix, 8)
			d.damageBatch(4, secondBatchPos)
		}, want: rejectedAt(4, secondBatchPos)},
	})
}

// The marker that ended the transaction is in a deleted segment, so nothing could end it again.
func TestSnapshotBeforeDeletedSegmentsDoesNotReopenATransaction(t *testing.T) {
	d := storedLog{vfstest.NewMem(), t}
	e := newEnv(t, d.Mem)
	l := e.open()
	beginTransaction(t, l, 1, "k", "v")
	rollAndSeal(t, l)
	endTransaction(t, l, 1, true)
	rollAndSeal(t, l)
	testutil.Must(t, l.AdvanceStart(2))
	e.syncAndMaintain(l)
	d.remove(producersSuffix, 2)
	if !d.exists(1, producersSuffix) || d.exists(1, segmentSuffix) {
		t.Fatal("want the snapshot at offset 1 without its segment")
	}
	if _, l = e.restart(l, false); len(l.OpenTransactions()) > 0 {
		t.Errorf("the open transactions are %v", l.OpenTransactions())
	}
}

func TestSnapshotInsideAMergedSegmentIsNotReplayedTwice(t *testing.T) {
	d := storedLog{vfstest.NewMem(), t}
	e := newEnv(t, d.Mem, withConfig(enableCompaction))
	l := e.open()
	for i, key := range []string{"a", "b"} {
		mustAppend(t, l, batchSpec{key: key, producer: &recordbatch.Producer{ID: 1, BaseSequence: int32(i)}})
		rollAndSeal(t, l)
	}
	e.syncAndMaintain(l)
	d.remove(producersSuffix, 2)
	if !d.exists(1, producersSuffix) || d.exists(1, segmentSuffix) {
		t.Fatal("want the snapshot at offset 1 inside a merged segment")
	}
	want := describeLog(t, l)
	if _, l = e.restart(l, false); describeLog(t, l) != want {
		t.Errorf("got\n%swant\n%s", describeLog(t, l), want)
	}
}

func TestRecoveryCountsTrailingGenerationStarts(t *testing.T) {
	for _, sealed := range []bool{false, true} {
		d := storedLog{vfstest.NewMem(), t}
		e := newEnv(t, d.Mem)
		l := e.open()
		mustAppend(t, l, batchSpec{})
		batch, err := recordbatch.GenerationStart()
		h, parseErr := recordbatch.ParseHeader(batch)
		testutil.Must(t, errors.Join(err, parseErr))
		wantAppendError(t, l, AppendInput{Batch: batch, Header: h, Epoch: 1, Origin: OriginCoordinator}, nil)
		if sealed {
			rollAndSeal(t, l)
			d.remove(producersSuffix, 2)
		}
		if _, l = e.restart(l, false); l.producers.generationStarts != 1 || l.producers.len() != 0 {
			t.Errorf("sealed %v: %d generation starts and %d producers, want 1 and 0",
				sealed, l.producers.generationStarts, l.producers.len())
		}
	}
}
