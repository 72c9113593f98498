package log

import (
	"errors"
	"math"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// newTransactionCompactionEnv returns a fixture in which markers, whose timestamps are current, do not roll the log.
func newTransactionCompactionEnv(t *testing.T) *env {
	t.Helper()
	return newEnv(t, vfstest.NewMem(), withConfig(enableCompaction),
		withConfig(func(c *Config) { c.SegmentAge = math.MaxInt64 }))
}

// compactAfterWaiting seals a segment with a fillerBatch, waits, and runs a pass.
func compactAfterWaiting(t *testing.T, e *env, l *Log, wait time.Duration) MaintainResult {
	t.Helper()
	sealAfter(t, l, fillerBatch(t, l))
	e.now = e.now.Add(wait)
	return e.syncAndMaintain(l)
}

func TestWhichMarkersOutliveTheirDeleteHorizon(t *testing.T) {
	// nextEpoch appends a batch in the epoch that endTransaction starts.
	nextEpoch := func(t *testing.T, l *Log) {
		t.Helper()
		mustAppend(t, l, batchSpec{key: "later", producer: &recordbatch.Producer{ID: 1, Epoch: 1}})
	}
	for _, tc := range []struct {
		name  string
		write func(*testing.T, *Log)
		want  []int64
	}{
		{"record in an earlier segment", func(t *testing.T, l *Log) {
			beginTransaction(t, l, 1, "k", "v")
			sealAfter(t, l, fillerBatch(t, l))
			endTransaction(t, l, 1, true)
			nextEpoch(t, l)
		}, []int64{0, 1, 2, 3}},
		{"no record left", func(t *testing.T, l *Log) {
			beginTransaction(t, l, 1, "k", "v")
			endTransaction(t, l, 1, false)
			nextEpoch(t, l)
		}, []int64{2}},
		{"only records of an earlier transaction", func(t *testing.T, l *Log) {
			beginTransaction(t, l, 1, "k", "v")
			appendMarker(t, l, EndTransaction{ProducerID: 1, Commit: true})
			wantAppendError(t, l, transactionalBatch(t, l, recordbatch.Producer{ID: 1, BaseSequence: 1}, "k", "w"), nil)
			endTransaction(t, l, 1, false)
			nextEpoch(t, l)
		}, []int64{0, 1, 4}},
		{"transaction without records", func(t *testing.T, l *Log) {
			beginTransaction(t, l, 1, "k", "v")
			appendMarker(t, l, EndTransaction{ProducerID: 1, Commit: true})
			appendMarker(t, l, EndTransaction{ProducerID: 1})
		}, []int64{0, 1}},
		{"only batch of the producer's epoch", func(t *testing.T, l *Log) {
			appendMarker(t, l, EndTransaction{ProducerID: 1})
			endTransaction(t, l, 1, false)
		}, []int64{1}},
		{"first batch of a leader epoch", func(t *testing.T, l *Log) {
			for epoch := range int16(3) {
				wantAppendError(t, l, AppendInput{Epoch: 1, End: &EndTransaction{ProducerID: 1, ProducerEpoch: epoch}}, nil)
			}
		}, []int64{0, 2}},
		{"other control batch", func(t *testing.T, l *Log) {
			in := keyedBatch(t, recordbatch.BuilderOptions{Control: true}, 1000, "not a", "marker")
			in.Origin = OriginCoordinator
			wantAppendError(t, l, in, nil)
		}, []int64{0}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			e := newTransactionCompactionEnv(t)
			l := e.open()
			tc.write(t, l)
			end := int64(l.Bounds().End)
			for range 3 {
				compactAfterWaiting(t, e, l, 2*time.Hour)
			}
			wantRecordsBelow(t, l, end, tc.want...)
		})
	}
}

// A consumer that has read the transaction's records needs that time to reach the marker (KIP-534).
func TestMarkerStaysForTheDeleteRetentionAfterItsLastBatch(t *testing.T) {
	e := newTransactionCompactionEnv(t)
	l := e.open()
	beginTransaction(t, l, 1, "k", "v")
	appendMarker(t, l, EndTransaction{ProducerID: 1})
	step := func(wait time.Duration, rewritten int, want ...int64) {
		t.Helper()
		res := compactAfterWaiting(t, e, l, wait)
		got := slices.DeleteFunc(batchOffsets(t, l), func(off int64) bool { return off >= 2 })
		if !slices.Equal(got, want) || res.Compacted != rewritten {
			t.Fatalf("batches %v are left after %d rewrites, want %v after %d", got, res.Compacted, want, rewritten)
		}
	}
	step(0, 1, 0, 1)
	step(2*time.Hour, 1, 0, 1) // the empty batch holds the producer's sequence number
	mustAppend(t, l, batchSpec{key: "later", producer: &recordbatch.Producer{ID: 1, BaseSequence: 1}})
	step(0, 2, 1)
	step(time.Hour-time.Millisecond, 1, 1)
	step(time.Millisecond, 2)
}

// Consumers need the last batch to advance to the end of the compacted range.
func TestMarkerDoesNotStartToExpireAsTheLastBatchOfAPass(t *testing.T) {
	e := newTransactionCompactionEnv(t)
	l := e.open()
	wantAppendError(t, l, fillerBatch(t, l), nil)
	mustAppend(t, l, batchSpec{key: "k", producer: &recordbatch.Producer{ID: 1}})
	sealAfter(t, l, AppendInput{End: &EndTransaction{ProducerID: 1}})
	e.syncAndMaintain(l)
	compactAfterWaiting(t, e, l, 2*time.Hour)
	wantRecordsBelow(t, l, 3, 0, 1, 2)
	compactAfterWaiting(t, e, l, 2*time.Hour)
	wantRecordsBelow(t, l, 3, 0, 1)
}

func TestCleanSegmentIsNotRewrittenForItsTransactionOrEmptyBatch(t *testing.T) {
	e := newTransactionCompactionEnv(t)
	l := e.open()
	beginTransaction(t, l, 1, "k", "v")
	endTransaction(t, l, 1, true)
	sealAfter(t, l, fillerBatch(t, l), batchSpec{}.input(t)) // the last batch has no key, and becomes empty
	e.syncAndMaintain(l)
	if res := compactAfterWaiting(t, e, l, 2*time.Hour); res.Compacted != 1 {
		t.Errorf("%d segments were rewritten, want only the new one", res.Compacted)
	}
}

// The aborted record would otherwise supersede the committed one.
func TestPassFailsIfTheAbortedTransactionsCannotBeRead(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	e := newEnv(t, disk, withConfig(enableCompaction))
	l := e.open()
	sealAfter(t, l, plainBatch(t, "k", "committed"), transactionalBatch(t, l, recordbatch.Producer{ID: 1}, "k", "aborted"))
	sealAfter(t, l, AppendInput{End: &EndTransaction{ProducerID: 1}})
	e, l = e.restart(l, true)
	l.SetFloor(3)
	disk.Add(vfstest.Rule{Match: opOn(vfstest.OpOpen, offsetName(testDir, 2, indexSuffix)), Nth: 1, Err: syscall.EMFILE})
	if _, err := l.Maintain(t.Context()); !errors.Is(err, syscall.EMFILE) {
		t.Errorf("got %v, want EMFILE", err)
	}
	e.syncAndMaintain(l)
	wantRecordsBelow(t, l, 3, 0, 2)
}
