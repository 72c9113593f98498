package log

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/errcode"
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

func appendMarker(t *testing.T, l *Log, end EndTransaction) {
	t.Helper()
	wantAppendError(t, l, AppendInput{End: &end}, nil)
}

func TestOnlyTheBatchThatOpensATransactionNeedsVerification(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	beginTransaction(t, l, 1, "k", "v")
	beginTransaction(t, l, 2, "k", "v")
	appendMarker(t, l, EndTransaction{ProducerID: 2})
	appendMarker(t, l, EndTransaction{ProducerID: 3})
	appendMarker(t, l, EndTransaction{ProducerID: 4, ProducerEpoch: 1, Bumped: true})
	for _, tc := range []struct {
		name      string
		id        int64
		epoch     int16
		needed    bool
		markerEnd ids.Offset
	}{
		{name: "open transaction", id: 1},
		{name: "open transaction of an older epoch", id: 1, epoch: 1, needed: true},
		{name: "ended transaction", id: 2, needed: true},
		{name: "only a marker", id: 3, needed: true, markerEnd: 4},
		{name: "only a marker that raised the epoch", id: 4, epoch: 1, needed: true},
		{name: "unknown producer", id: 5, needed: true},
	} {
		if v, needed := l.BeginVerification(tc.id, tc.epoch); needed != tc.needed || v.MarkerEnd() != tc.markerEnd {
			t.Errorf("%s: needed = %v, marker end %d; want %v, %d", tc.name, needed, v.MarkerEnd(), tc.needed, tc.markerEnd)
		}
	}
}

func TestTransactionStartsAtItsFirstBatch(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 3}})
	beginTransaction(t, l, 1, "k", "v")
	beginTransaction(t, l, 2, "k", "v")
	wantAppendError(t, l, transactionalBatch(t, l, recordbatch.Producer{ID: 1, BaseSequence: 1}, "k", "v"), nil)
	mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 3, BaseSequence: 1}}) // outside any transaction
	now := e.now.UnixMilli()
	want := []ProducerState{
		{ID: 1, LastSequence: 1, LastTimestamp: 1000, LastWrite: now, CoordinatorEpoch: -1, TxnStart: 1},
		{ID: 2, LastSequence: 0, LastTimestamp: 1000, LastWrite: now, CoordinatorEpoch: -1, TxnStart: 2},
	}
	check := func() {
		t.Helper()
		if diff := cmp.Diff(want, l.OpenTransactions()); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
		wantLastStable(t, l, 0, 0)
		wantLastStable(t, l, 5, 1)
	}
	check()
	rollAndSeal(t, l) // the snapshot lists producer 2 first, because it is the less recently used
	_, l = e.restart(l, true)
	check()
}

func TestMarkerValidation(t *testing.T) {
	// Producer 1 has an open transaction at offset 2, and producer 2 has none. The last marker of each had producer
	// epoch 1, coordinator epoch 5 and serial 7.
	marker := func(id int64, change func(*EndTransaction)) EndTransaction {
		end := EndTransaction{ProducerID: id, ProducerEpoch: 1, CoordinatorEpoch: 5}
		change(&end)
		return end
	}
	startAt := func(off ids.Offset) func(*EndTransaction) { return func(e *EndTransaction) { e.Start = &off } }
	for _, tc := range []struct {
		name string
		end  EndTransaction
		want error
	}{
		{"start of the transaction", marker(1, startAt(2)), nil},
		{"other start", marker(1, startAt(1)), ErrTransactionEnded},
		{"start without a transaction", marker(2, startAt(ids.NoOffset)), ErrTransactionEnded},
		{"start of an unknown producer", marker(3, startAt(2)), ErrTransactionEnded},
		{"no serial", marker(1, func(*EndTransaction) {}), nil},
		{"next serial", marker(1, func(e *EndTransaction) { e.Serial = 8 }), nil},
		{"earlier serial", marker(1, func(e *EndTransaction) { e.Serial = 6 }), ErrTransactionEnded},
		{"repeated serial without a transaction", marker(2, func(e *EndTransaction) { e.Serial = 7 }), nil},
		{"serial of a new coordinator", marker(1, func(e *EndTransaction) { e.Serial, e.CoordinatorEpoch = 1, 6 }), nil},
		{"bumped epoch", marker(1, func(e *EndTransaction) { e.Bumped, e.ProducerEpoch = true, 2 }), nil},
		{"repeated bump without a transaction", marker(2, func(e *EndTransaction) { e.Bumped = true }), nil},
		{"older epoch", marker(2, func(e *EndTransaction) { e.ProducerEpoch = 0 }), ErrInvalidProducerEpoch},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := newEnv(t, vfstest.NewMem()).open()
			endTransaction(t, l, 1, true)
			endTransaction(t, l, 2, true)
			wantAppendError(t, l, transactionalBatch(t, l, recordbatch.Producer{ID: 1, Epoch: 1}, "k", "v"), nil)
			wantAppendError(t, l, AppendInput{End: &tc.end}, tc.want)
			if open, want := len(l.OpenTransactions()) > 0, tc.want != nil || tc.end.ProducerID != 1; open != want {
				t.Errorf("transaction open = %v, want %v", open, want)
			}
		})
	}
}

// A serial is an offset in the coordinator's log. If that log has lost records, the next coordinator's serials are lower.
func TestSerialsAreComparedOnlyWithinOneCoordinatorEpoch(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	for sequence, tc := range []struct {
		coordinatorEpoch int32
		serial           int64
		want             error
	}{{5, 7, nil}, {6, 1, nil}, {6, 2, nil}, {6, 2, ErrTransactionEnded}} {
		producer := recordbatch.Producer{ID: 1, BaseSequence: int32(sequence)}
		wantAppendError(t, l, transactionalBatch(t, l, producer, "k", "v"), nil)
		end := EndTransaction{ProducerID: 1, CoordinatorEpoch: tc.coordinatorEpoch, Serial: tc.serial, Commit: true}
		wantAppendError(t, l, AppendInput{End: &end}, tc.want)
	}
}

func TestLateMarkerDoesNotLowerTheSerial(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	withSerial := func(serial int64) EndTransaction { return EndTransaction{ProducerID: 1, Serial: serial} }
	appendMarker(t, l, withSerial(7))
	appendMarker(t, l, withSerial(6)) // harmless, because no transaction is open
	beginTransaction(t, l, 1, "k", "v")
	wantAppendError(t, l, AppendInput{End: new(withSerial(7))}, ErrTransactionEnded)
	appendMarker(t, l, withSerial(8))
}

func TestMarkerOfAnInvalidProducerIsRejected(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	for _, end := range []EndTransaction{{ProducerID: -1}, {ProducerEpoch: -1}, {ProducerID: nativeID}} {
		if _, err := l.Append(AppendInput{End: &end}); errcode.Of(err) != errcode.InvalidRequest || l.Bounds().End != 0 {
			t.Errorf("%+v: got %v, and the log ends at %d", end, err, l.Bounds().End)
		}
	}
	appendMarker(t, l, EndTransaction{})
}

func TestMirroredMarkerKeepsItsTimestampAndFencesNoLocalProducer(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	copied := keyedBatch(t, recordbatch.BuilderOptions{
		Transactional: true, Producer: &recordbatch.Producer{ID: 1, Epoch: 9},
	}, 1000, "k", "v")
	copied.Origin = OriginMirror
	wantAppendError(t, l, copied, nil)
	res, err := l.Append(AppendInput{
		Origin: OriginMirror, Header: recordbatch.Header{MaxTimestamp: 2000},
		End: &EndTransaction{ProducerID: 1, ProducerEpoch: 9, CoordinatorEpoch: MirrorCoordinatorEpoch, Commit: true},
	})
	if want := (AppendResult{Base: 1, Next: 2, MaxTimestamp: 2000}); err != nil || res != want {
		t.Fatalf("got %+v, %v, want %+v", res, err, want)
	}
	wantLastStable(t, l, 2, 2)
	beginTransaction(t, l, 1, "k", "v")
	res, err = l.Append(AppendInput{End: &EndTransaction{ProducerID: 1}})
	if want := (AppendResult{Base: 3, Next: 4, MaxTimestamp: e.now.UnixMilli()}); err != nil || res != want {
		t.Errorf("local marker: got %+v, %v, want %+v", res, err, want)
	}
}

func TestMarkerIsAcceptedOnAFullDisk(t *testing.T) {
	for _, origin := range []Origin{OriginCoordinator, OriginMirror} {
		e, reserve := newEnvWithReserve(t)
		l := e.open()
		beginTransaction(t, l, 1, "k", "v")
		reserve.Release()
		wantAppendError(t, l, batchSpec{}.input(t), errDiskFull)
		wantAppendError(t, l, AppendInput{Origin: origin, End: &EndTransaction{ProducerID: 1}}, nil)
		wantLastStable(t, l, 2, 2)
	}
}

// A snapshot does not tell where its markers are, so a truncation could reopen any transaction before it.
func TestLastStableOffsetIsALowerLimitUntilTheSnapshotIsCommitted(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	check := func(highWatermark, want ids.Offset, exact bool) {
		t.Helper()
		if wantLastStable(t, l, highWatermark, want); l.LastStableIsExact() != exact {
			t.Errorf("at high watermark %d, exact = %v", highWatermark, !exact)
		}
	}
	mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 2}, records: 2})
	rollAndSeal(t, l)
	e, l = e.restart(l, true)
	check(1, 1, true) // the snapshot has no marker

	beginTransaction(t, l, 1, "k", "v")
	appendMarker(t, l, EndTransaction{ProducerID: 1})
	check(1, 1, true)
	check(3, 2, true)
	rollAndSeal(t, l)
	_, l = e.restart(l, true)
	check(3, 0, false)
	check(4, 4, true)
}
