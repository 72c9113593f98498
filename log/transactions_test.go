package log

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// transactionalBatch returns a verified batch with one record.
func transactionalBatch(t *testing.T, l *Log, p recordbatch.Producer, key, value string) AppendInput {
	t.Helper()
	in := keyedBatch(t, recordbatch.BuilderOptions{Transactional: true, Producer: &p}, 1000, key, value)
	in.Verification, _ = l.BeginVerification(p.ID, p.Epoch)
	return in
}

func wantAppendError(t *testing.T, l *Log, in AppendInput, want error) {
	t.Helper()
	end := l.Bounds().End
	if _, err := l.Append(in); !errors.Is(err, want) || err != nil && l.Bounds().End != end {
		t.Fatalf("got %v, want %v; the log grew from %d to %d", err, want, end, l.Bounds().End)
	}
}

func beginTransaction(t *testing.T, l *Log, id int64, key, value string) {
	t.Helper()
	wantAppendError(t, l, transactionalBatch(t, l, recordbatch.Producer{ID: id}, key, value), nil)
}

func endTransaction(t *testing.T, l *Log, id int64, commit bool) {
	t.Helper()
	end := EndTransaction{ProducerID: id, ProducerEpoch: 1, CoordinatorEpoch: 5, Serial: 7, Commit: commit}
	wantAppendError(t, l, AppendInput{End: &end}, nil)
}

func wantLastStable(t *testing.T, l *Log, highWatermark, want ids.Offset) {
	t.Helper()
	if l.SetFloor(highWatermark); l.LastStable() != want {
		t.Fatalf("at high watermark %d, the last stable offset is %d, want %d", highWatermark, l.LastStable(), want)
	}
}

func TestLastStableOffsetWaitsForCommittedMarkers(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	beginTransaction(t, l, 1, "k", "v")
	beginTransaction(t, l, 2, "k", "v")
	endTransaction(t, l, 1, true)
	rollAndSeal(t, l)
	endTransaction(t, l, 2, false)
	// The first restart scans the last marker. The second restores it from a checkpoint.
	for _, clean := range []bool{false, true} {
		e, l = e.restart(l, clean)
		for highWatermark, want := range []ids.Offset{0, 0, 0, 1, 4} {
			wantLastStable(t, l, ids.Offset(highWatermark), want)
		}
		e, l = e.restart(l, false)
	}
	if err := l.TruncateTo(3); err != nil {
		t.Fatal(err)
	}
	if list, err := l.Aborted(0, 3); err != nil || len(list) > 0 || len(l.OpenTransactions()) != 1 {
		t.Errorf("after truncating the marker: aborted %v, %v; open %v", list, err, l.OpenTransactions())
	}
}

func TestDelayedBatchesAndMarkersAreRejected(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	delayed := transactionalBatch(t, l, recordbatch.Producer{ID: 1}, "k", "v")
	wantAppendError(t, l, AppendInput{Batch: delayed.Batch, Header: delayed.Header}, ErrUnverified)
	wantAppendError(t, l, AppendInput{End: &EndTransaction{ProducerID: 1}}, nil)
	wantAppendError(t, l, delayed, ErrUnverified)
	endTransaction(t, l, 1, false)
	wantAppendError(t, l, delayed, ErrInvalidProducerEpoch)

	wantAppendError(t, l, transactionalBatch(t, l, recordbatch.Producer{ID: 1, Epoch: 1}, "k", "v"), nil)
	outside := batchSpec{producer: &recordbatch.Producer{ID: 1, Epoch: 1, BaseSequence: 1}}
	wantAppendError(t, l, outside.input(t), ErrTransactionOpen)
	wantAppendError(t, l, transactionalBatch(t, l, recordbatch.Producer{ID: 1, Epoch: 2}, "k", "v"), ErrTransactionOpen)
	for end, want := range map[EndTransaction]error{
		{ProducerID: 1, ProducerEpoch: 0, CoordinatorEpoch: 5}:                            ErrInvalidProducerEpoch,
		{ProducerID: 1, ProducerEpoch: 1, CoordinatorEpoch: 5, Bumped: true}:              ErrInvalidProducerEpoch,
		{ProducerID: 1, ProducerEpoch: 1, CoordinatorEpoch: 5, Serial: 7}:                 ErrTransactionEnded,
		{ProducerID: 1, ProducerEpoch: 1, CoordinatorEpoch: 4}:                            ErrCoordinatorFenced,
		{ProducerID: 1, ProducerEpoch: 1, CoordinatorEpoch: 5, Start: new(ids.Offset(0))}: ErrTransactionEnded,
	} {
		wantAppendError(t, l, AppendInput{End: &end}, want)
	}
}

func TestBumpedMarkerKeepsTheNextTransactionVerified(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	delayed := transactionalBatch(t, l, recordbatch.Producer{ID: 1}, "k", "v")
	next := transactionalBatch(t, l, recordbatch.Producer{ID: 1, Epoch: 1}, "k", "v")
	wantAppendError(t, l, AppendInput{End: &EndTransaction{ProducerID: 1, ProducerEpoch: 1, Bumped: true}}, nil)
	wantAppendError(t, l, delayed, ErrInvalidProducerEpoch)
	wantAppendError(t, l, next, nil)
}

func TestAbortedTransactionsSurviveTheLossOfDerivedFiles(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	beginTransaction(t, l, 1, "k", "v")
	beginTransaction(t, l, 2, "k", "v")
	endTransaction(t, l, 2, false)
	rollAndSeal(t, l)
	endTransaction(t, l, 1, false)
	rollAndSeal(t, l)
	for _, lost := range []string{"nothing", indexSuffix, producersSuffix} {
		entries, err := e.fs.ReadDir(testDir)
		for _, entry := range entries {
			if strings.HasSuffix(entry.Name, lost) {
				err = errors.Join(err, e.fs.Remove(testDir+"/"+entry.Name))
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		e, l = e.restart(l, true)
		wantLastStable(t, l, 4, 4)
		want := []AbortedTransaction{{ProducerID: 1, First: 0, Marker: 3, Stable: 4}}
		if got, err := l.Aborted(0, 1); err != nil || !slices.Equal(got, want) {
			t.Errorf("after losing %s: got %v, %v", lost, got, err)
		}
	}
}

func TestOpenTransactionOutlivesExpiryEvictionAndRetention(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.MaxProducers = 1 }),
		withConfig(func(c *Config) { c.RetentionAge = time.Hour }))
	l := e.open()
	beginTransaction(t, l, 1, "k", "v")
	mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 2}})
	rollAndSeal(t, l)
	e.now = e.now.Add(1000 * time.Hour)
	e.syncAndMaintain(l)
	if start := l.Bounds().Start; start != 0 {
		t.Errorf("retention passed the last stable offset: the log starts at %d", start)
	}
	endTransaction(t, l, 1, true)
	wantLastStable(t, l, 3, 3)
}

func TestCompactionDropsAbortedRecordsAndThenTheirMarkers(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction), withConfig(func(c *Config) { c.MaxCompactionLag = time.Millisecond }))
	l := e.open()
	beginTransaction(t, l, 1, "k", "committed")
	endTransaction(t, l, 1, true)
	beginTransaction(t, l, 2, "k", "aborted")
	endTransaction(t, l, 2, false)
	for _, want := range [][]int64{{0, 1, 3, 4}, {0, 1, 5}} {
		mustAppend(t, l, batchSpec{key: "other"})
		rollAndSeal(t, l)
		e.now = e.now.Add(1000 * time.Hour)
		e.syncAndMaintain(l)
		var got []int64
		for _, r := range mustReadRecords(t, l, 0) {
			got = append(got, r.Offset)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("the log has offsets %v, want %v", got, want)
		}
	}
	if l.PurgedEnd() != 4 {
		t.Errorf("the purged end is %d, so a follower could miss the marker", l.PurgedEnd())
	}
}
