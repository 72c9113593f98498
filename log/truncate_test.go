package log

import (
	"bytes"
	"errors"
	"maps"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestAdvanceStart(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk)
	l := fiveSegmentLog(t, e)
	var out *errcode.RangeError
	if err := l.AdvanceStart(21); !errors.As(err, &out) {
		t.Errorf("above the end: %v", err)
	}
	if err := l.AdvanceStart(10); err != nil {
		t.Fatal(err)
	}
	if err := l.AdvanceStart(5); err != nil || l.Bounds().Start != 10 {
		t.Errorf("lowering the start offset: %v, start %d", err, l.Bounds().Start)
	}
	// Read returns the entire batch that contains the start offset.
	if got := mustReadAll(t, l, 10); len(got) != 3 {
		t.Errorf("%d batches", len(got))
	}
	crashed := newEnv(t, disk.ProcessKillImage()).open()
	if b := crashed.Bounds(); b.Start != 10 {
		t.Errorf("after a kill: %+v", b)
	}
	if err := l.AdvanceStart(20); err != nil {
		t.Fatal(err)
	}
	if _, n, err := l.Read(20, 20, 100, true, nil); err != nil || n != 0 {
		t.Errorf("reading at the end: %d, %v", n, err)
	}
	if r := mustAppend(t, l, batchSpec{}); r.Base != 20 {
		t.Errorf("%+v", r)
	}
	// AdvanceStart syncs the records below the new start offset.
	if err := l.AdvanceStart(21); err != nil || l.Bounds().DurableEnd != 21 {
		t.Errorf("%v, %+v", err, l.Bounds())
	}
}

func TestTruncate(t *testing.T) {
	tests := []struct {
		name string
		to   ids.Offset
		want ids.Offset
	}{
		{"nothing", 20, 20},
		{"beyond_the_end", 99, 20},
		{"active", 16, 16},
		{"inside_a_batch", 18, 16},
		{"into_sealed", 8, 8},
		{"inside_a_batch_of_sealed", 11, 8},
		{"to_the_start", 0, 0},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			disk := vfstest.NewMem()
			e := newEnv(t, disk)
			l := fiveSegmentLog(t, e)
			want := mustReadAll(t, l, 0)[:tc.want/4]
			if err := l.TruncateTo(tc.to); err != nil {
				t.Fatal(err)
			}
			check := func(l *Log, end ids.Offset) {
				t.Helper()
				if b := l.Bounds(); b.End != end || b.DurableEnd > end {
					t.Errorf("%+v", b)
				}
				got := mustReadAll(t, l, 0)
				wantBatches(t, got[:len(want)], want)
			}
			check(l, tc.want)
			check(newEnv(t, disk.ProcessKillImage()).open(), tc.want)
			if r := mustAppend(t, l, batchSpec{records: 2, epoch: 3}); r.Base != tc.want {
				t.Errorf("appends at %d", r.Base)
			}
			if err := l.Sync(); err != nil {
				t.Fatal(err)
			}
			check(l, tc.want+2)
			_, l = e.restart(l, false)
			check(l, tc.want+2)
		})
	}
	e := newEnv(t, vfstest.NewMem())
	l := fiveSegmentLog(t, e)
	if err := l.AdvanceStart(9); err != nil {
		t.Fatal(err)
	}
	var out *errcode.RangeError
	if err := l.TruncateTo(8); !errors.As(err, &out) {
		t.Errorf("below the start: %v", err)
	}
}

// Concurrent DeleteRecords requests can reach the journal in either order.
func TestLateLowerStartOffsetDoesNotRestoreRecords(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	mustAppend(t, l, batchSpec{records: 100})
	if err := l.AdvanceStart(90); err != nil {
		t.Fatal(err)
	}
	if err := e.journal.SetStart(testShard, 10); err != nil {
		t.Fatal(err)
	}
	if _, l = e.restart(l, true); l.Bounds().Start != 90 {
		t.Errorf("log start %d after a restart, want 90", l.Bounds().Start)
	}
}

func TestTruncateRejectsCompactedRecords(t *testing.T) {
	disk, want := multiSegmentLog(t, true)
	l := newEnv(t, disk).open()
	if err := l.TruncateTo(3); !errors.Is(err, ErrCompacted) {
		t.Fatalf("got %v and end offset %d, want ErrCompacted", err, l.Bounds().End)
	}
	wantBatches(t, mustReadAll(t, l, 0), want)
}

// Syncs that overlap a truncation must finish, and must not mark removed records as durable.
func TestTruncateDuringSyncs(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	for i := range ids.Offset(100) {
		var wg sync.WaitGroup
		for range 3 {
			mustAppend(t, l, batchSpec{})
			wg.Go(func() {
				if err := l.Sync(); err != nil {
					t.Error(err)
				}
			})
			runtime.Gosched()
		}
		err := l.TruncateTo(i + 1)
		wg.Wait()
		if b, mark := l.Bounds(), e.journal.Get(testShard).Mark; err != nil || b.DurableEnd != i+1 || mark != i+1 {
			t.Fatalf("truncating to %d: %v, %+v, mark %d", i+1, err, b, mark)
		}
	}
}

// A sync that finished after the truncation would vouch for new records at the removed offsets.
func TestTruncateWaitsForARunningSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newEnv(t, vfstest.NewMem()).open()
		mustAppend(t, l, batchSpec{})
		mustAppend(t, l, batchSpec{})
		l.beginSync()
		done := make(chan error)
		go func() { done <- l.TruncateTo(1) }()
		synctest.Wait()
		during := l.Bounds().End
		l.endSync()
		if err := <-done; err != nil || during != 2 || l.Bounds().End != 1 {
			t.Errorf("end %d during the sync and %d after it, want 2 and 1: %v", during, l.Bounds().End, err)
		}
	})
}

func TestFailedTruncationIsReportedBeforeTheFirstAppend(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	e := newEnv(t, disk)
	l := e.open()
	appendMany(t, l, 4)
	if err := l.Close(true); err != nil {
		t.Fatal(err)
	}
	l, e.durable = e.open(), nil
	disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpTruncate }, Nth: 1, Err: syscall.EIO})
	err := l.TruncateTo(l.Bounds().End - 1)
	if !errors.Is(err, ErrFailed) || len(e.durable) != 1 || !errors.Is(e.durable[0].err, ErrFailed) {
		t.Errorf("TruncateTo returned %v and reported %v", err, e.durable)
	}
}

func TestCorruptEpochIsDetectedAfterATruncationAndACrash(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withMode(SyncOnCommit))
	l := e.open()
	batches := appendMany(t, l, 3)
	last, _ := recordbatch.ParseHeader(batches[2])
	if err := errors.Join(l.Sync(), l.TruncateTo(ids.Offset(last.BaseOffset))); err != nil {
		t.Fatal(err)
	}
	// The journal has only the rewound mark, which lacks a checksum.
	e = newEnv(t, e.fs.(*vfstest.Mem).ProcessKillImage(), withMode(SyncOnCommit))
	e.open()
	if err := e.journal.WriteMarks(); err != nil {
		t.Fatal(err)
	}
	p := newTestReplica(t, e.fs.(*vfstest.Mem))
	p.flip(segmentFiles(t, p.fs)[0], segmentHeaderBytes+len(batches[0])+14)
	if _, err := p.tryOpen(); !errors.As(err, new(*CorruptionError)) {
		t.Errorf("got %v, want a CorruptionError", err)
	}
}

func TestAdvanceStartIsDurableAndPermitsDeletion(t *testing.T) {
	disk := vfstest.NewFault(newStoredLog(t, 12).Mem)
	e := newEnv(t, disk)
	l := e.open()
	disk.Add(vfstest.Rule{Match: opIn(vfstest.OpWrite), Nth: 1, Err: syscall.ENOSPC})
	if err := l.AdvanceStart(4); !errors.Is(err, syscall.ENOSPC) || l.Bounds().Start != 0 || l.Permit().Start != 0 {
		t.Fatalf("without a journal write: %v, %+v, %+v", err, l.Bounds(), l.Permit())
	}
	testutil.Must(t, l.AdvanceStart(4))
	if got := e.journal.Get(testShard); got.Start != 4 || got.StartEpoch != 1 || l.Permit().Start != 4 {
		t.Errorf("the journal has %+v, and the permit is %+v", got, l.Permit())
	}
	// A follower repeats the call for every transfer.
	calls := disk.Calls()
	if err := l.AdvanceStart(4); err != nil || disk.Calls() != calls {
		t.Errorf("repeating it: %v, and %d file system calls", err, disk.Calls()-calls)
	}
}

func TestAdvanceStartAcceptsTheLossOfLeadingSegments(t *testing.T) {
	d := newStoredLog(t, 12)
	d.remove(segmentSuffix, 0)
	e := newEnv(t, d.Mem)
	l, err := Open(Options{Shared: e.shared, Dir: testDir, Shard: testShard, Replicated: func() bool { return true }})
	testutil.Must(t, err)
	if l.Bounds().Start != 4 || l.Permit().Start != 0 {
		t.Fatalf("got %+v and %+v, want a start offset that is not permitted", l.Bounds(), l.Permit())
	}
	testutil.Must(t, l.AdvanceStart(4))
	if got := storedEntry(t, d.Mem).Start; got != 4 || l.Permit().Start != 4 {
		t.Errorf("the stored start offset is %d and the permit %+v, want 4", got, l.Permit())
	}
}

// logWithLingeringSegment returns a log with the offsets [8, 20). Retention has failed to delete the segment at 4, and
// the journal file still has that start offset.
func logWithLingeringSegment(t *testing.T) (*vfstest.Mem, *Log) {
	t.Helper()
	mem := vfstest.NewMem()
	disk := vfstest.NewFault(mem)
	e := newEnv(t, disk)
	l := fiveSegmentLog(t, e)
	testutil.Must(t, l.AdvanceStart(4))
	e.syncAndMaintain(l)
	disk.Add(vfstest.Rule{Match: opIn(vfstest.OpRemove), Nth: 1, Err: syscall.EIO})
	l.Grant(Permit{Start: 8})
	if _, err := l.EnforceRetention(t.Context()); !errors.Is(err, syscall.EIO) || storedEntry(t, mem).Start != 4 {
		t.Fatalf("retention returned %v, and the journal has %+v", err, storedEntry(t, mem))
	}
	return mem, l
}

func TestAdvanceStartHidesSegmentsThatRetentionFailedToDelete(t *testing.T) {
	disk, l := logWithLingeringSegment(t)
	testutil.Must(t, l.AdvanceStart(8))
	if b := newEnv(t, disk.ProcessKillImage()).open().Bounds(); b.Start != 8 {
		t.Errorf("after a crash: %+v, want the start offset 8", b)
	}
}

func TestTruncationDoesNotRestoreSegmentsThatRetentionFailedToDelete(t *testing.T) {
	disk, l := logWithLingeringSegment(t)
	testutil.Must(t, l.TruncateTo(16))
	if files := segmentFiles(t, disk); files[0] != segmentPath(8) || l.Bounds().Start != 8 {
		t.Errorf("got %+v with the segments %v", l.Bounds(), files)
	}
}

// The batches of a storedLog begin at even offsets, so an odd offset also removes the record before it.
func TestTruncationKeepsCommittedRecordsAndTheLogStart(t *testing.T) {
	for name, tc := range map[string]struct {
		start, commit, to ids.Offset
		want              error
	}{
		"at_the_start":            {start: 6, to: 6},
		"below_the_start":         {start: 6, to: 5, want: &errcode.RangeError{Requested: 5, Start: 6, End: 12}},
		"batch_with_the_start":    {start: 7, to: 7, want: &errcode.RangeError{Requested: 6, Start: 7, End: 12}},
		"at_the_commit":           {commit: 6, to: 6},
		"below_the_commit":        {commit: 6, to: 4, want: ErrBelowCommit},
		"batch_with_the_commit":   {commit: 7, to: 7, want: ErrBelowCommit},
		"nothing_left_to_remove":  {start: 12, commit: 12, to: 12},
		"below_start_of_no_batch": {start: 12, to: 10, want: &errcode.RangeError{Requested: 10, Start: 12, End: 12}},
	} {
		t.Run(name, func(t *testing.T) {
			d := newStoredLog(t, 12)
			l := newEnv(t, d.Mem).open()
			testutil.Must(t, l.AdvanceStart(tc.start))
			l.SetCommit(tc.commit)
			before, wantEnd := goldenFiles(t, d.Mem, testDir), ids.Offset(12)
			if tc.want == nil {
				wantEnd = tc.to
			}
			err := l.TruncateTo(tc.to)
			if !reflect.DeepEqual(err, tc.want) || l.Bounds().End != wantEnd {
				t.Errorf("got %v and %+v, want %v and the end offset %d", err, l.Bounds(), tc.want, wantEnd)
			}
			if wantEnd == 12 && !maps.EqualFunc(before, goldenFiles(t, d.Mem, testDir), bytes.Equal) {
				t.Error("the files have changed")
			}
		})
	}
}

func TestTruncationAtTheEndDoesNoIO(t *testing.T) {
	disk := vfstest.NewFault(newStoredLog(t, 12).Mem)
	l := newEnv(t, disk).open()
	disk.Add(vfstest.Rule{Err: syscall.EIO})
	testutil.Must(t, l.TruncateTo(12))
}

// ErrCompacted tells the replica to reset its log, so damage in the segment must not replace it with another error.
func TestTruncationDoesNotReadACompactedSegment(t *testing.T) {
	d, _ := newCompactedLog(t)
	disk := vfstest.NewFault(d.Mem)
	l := newEnv(t, disk).open()
	disk.Add(vfstest.Rule{Match: readsBatches(0), Err: syscall.EIO})
	if err := l.TruncateTo(2); !errors.Is(err, ErrCompacted) {
		t.Errorf("got %v, want ErrCompacted", err)
	}
}

func TestTruncationRemovesADamagedBatchOnlyFromItsStart(t *testing.T) {
	for name, tc := range map[string]struct {
		pos      int
		to       ids.Offset
		rejected bool
	}{
		"first_of_segment":  {pos: firstBatchPos, to: 4},
		"second_of_segment": {pos: secondBatchPos, to: 6},
		"inside":            {pos: secondBatchPos, to: 7, rejected: true},
	} {
		t.Run(name, func(t *testing.T) {
			d := newStoredLog(t, 12)
			l := newEnv(t, d.Mem).open()
			d.flip(4, segmentSuffix, tc.pos) // the base offset
			err := l.TruncateTo(tc.to)
			if !tc.rejected {
				testutil.Must(t, err)
				wantStoredPrefix(t, l, tc.to)
			} else if !errors.As(err, new(*CorruptionError)) || l.Bounds().End != 12 {
				t.Errorf("got %v and %+v, want a CorruptionError and the whole log", err, l.Bounds())
			}
		})
	}
}

func TestTruncationRemovesAnUnreadableSegmentOnlyAsAWhole(t *testing.T) {
	disk := vfstest.NewFault(newStoredLog(t, 12).Mem)
	l := newEnv(t, disk).open()
	disk.Add(vfstest.Rule{Match: readsBatches(8), Err: syscall.EIO})
	if err := l.TruncateTo(10); !errors.Is(err, syscall.EIO) || errors.Is(err, ErrFailed) || l.Bounds().End != 12 {
		t.Errorf("inside the segment: got %v and %+v, want EIO and the whole log", err, l.Bounds())
	}
	if err := l.TruncateTo(8); err != nil || l.Bounds().End != 8 {
		t.Errorf("at its base: got %v and %+v", err, l.Bounds())
	}
}

// The reader's block extends past the new end of the file, which looks like corruption.
func TestReadBelowTheNewEndSucceedsDuringATruncation(t *testing.T) {
	disk := vfstest.NewMem()
	l := newEnv(t, disk).open()
	first := batchSpec{}.input(t)
	wantAppendError(t, l, first, nil)
	mustAppend(t, l, batchSpec{})
	var chunks []Chunk
	read := make(chan error, 1)
	disk.SetHook(func(op vfstest.Op) {
		if op.Kind != vfstest.OpTruncate {
			return
		}
		go func() {
			var err error
			chunks, _, err = l.Read(0, 1, 1<<20, true, nil)
			read <- err
		}()
		testutil.Eventually(t, "the read returns or waits", func() bool {
			return len(read) > 0 || l.preemptors.Load() > 0
		})
	})
	testutil.Must(t, errors.Join(l.TruncateTo(1), <-read))
	if len(chunks) != 1 || !bytes.Equal(chunks[0].Data, first.Batch) {
		t.Errorf("read %v, want the first batch", chunks)
	}
}

func TestTruncatedRecordsAreNotServedFromTheTailCache(t *testing.T) {
	l := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Tail = nil })).open()
	mustAppend(t, l, storedBatch(0))
	mustAppend(t, l, batchSpec{records: 2, value: "old", epoch: 1})
	testutil.Must(t, l.TruncateTo(2))
	wantStoredPrefix(t, l, 2)
}

func TestTruncationReleasesTheFilesAndIndexesOfOldSegments(t *testing.T) {
	memory := budget.NewNode(1 << 30)
	e := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Memory = memory }))
	l := e.open()
	appendMany(t, l, 50)
	testutil.Must(t, errors.Join(l.TruncateTo(1), l.Close(true)))
	if files, used := e.shared.Files.Open(), memory.Share(budget.SegmentIndexes).Used(); files != 0 || used != 0 {
		t.Errorf("%d files are open and %d bytes are charged after Close", files, used)
	}
}

func TestTruncationChangesFilesInACrashSafeOrder(t *testing.T) {
	d := newStoredLog(t, 12)
	l := newEnv(t, d.Mem).open()
	var got []string
	d.SetHook(func(op vfstest.Op) {
		changesLog := op.Kind == vfstest.OpRemove || op.Kind == vfstest.OpTruncate || op.Kind == vfstest.OpSyncDir
		switch {
		case isSync(op) && strings.HasPrefix(op.Path, testData+"/journal"):
			got = append(got, "sync journal")
		case changesLog || isSync(op):
			got = append(got, op.Kind.String()+" "+strings.TrimLeft(path.Base(op.Path), "0"))
		}
	})
	testutil.Must(t, l.TruncateTo(2))
	const dir = "sync dir "
	want := []string{
		"sync journal",
		"remove 4.producers", dir, "remove 8.producers", dir,
		"remove 8.log", dir, "remove 4.index", "remove 4.log", dir,
		"remove .index", dir, "truncate .log", "sync .log",
	}
	if len(got) < len(want) || !slices.Equal(got[:len(want)], want) {
		t.Errorf("got %q, want it to begin with %q", got, want)
	}
}

// A rewound mark may lack its checksum, and a raised one would cover unsynced records.
func TestTruncationOfUnsyncedRecordsKeepsTheStoredMark(t *testing.T) {
	for _, end := range []ids.Offset{6, 10} {
		d := newStoredLog(t, 6)
		l, want := newEnv(t, d.Mem).open(), storedEntry(t, d.Mem)
		testutil.Must(t, l.TruncateTo(end))
		if got := storedEntry(t, d.Mem); got != want {
			t.Errorf("after truncating to %d, the journal has %+v, want %+v", end, got, want)
		}
	}
}

func TestTruncationKeepsTheSnapshotAtTheNewEnd(t *testing.T) {
	d := newStoredLog(t, 12)
	testutil.Must(t, newEnv(t, d.Mem).open().TruncateTo(4))
	if !d.exists(4, producersSuffix) || d.exists(8, producersSuffix) {
		t.Errorf("snapshots at 4: %v, and at 8: %v", d.exists(4, producersSuffix), d.exists(8, producersSuffix))
	}
}

func TestErrorWhileTruncatingFilesFailsTheLog(t *testing.T) {
	intact := newStoredLog(t, 12)
	changesFiles := opIn(vfstest.OpRemove, vfstest.OpTruncate, vfstest.OpReadDir,
		vfstest.OpSync, vfstest.OpDatasync, vfstest.OpSyncDir)
	for n := int64(1); ; n++ {
		mem := copyDisk(t, intact.Mem)
		disk := vfstest.NewFault(mem)
		l := newEnv(t, disk).open()
		disk.Add(vfstest.Rule{Match: changesFiles, Nth: n, Err: syscall.EIO})
		err := l.TruncateTo(2)
		if len(disk.Fired()) == 0 {
			if err != nil || n < 15 {
				t.Errorf("got %v after %d calls", err, n-1)
			}
			return
		}
		if !errors.Is(err, ErrFailed) || !errors.Is(err, syscall.EIO) {
			t.Fatalf("%v failed: got %v, want ErrFailed", disk.Fired(), err)
		}
		wantAppendError(t, l, storedBatch(12).input(t), ErrFailed)
		l = newEnv(t, mem.ProcessKillImage()).open()
		wantStoredPrefix(t, l, max(2, l.Bounds().End))
	}
}

func TestLogAcceptsAppendsAfterATruncationHasRemovedItsOnlySegment(t *testing.T) {
	p := replicaOn(t, vfstest.NewMem(), true)
	mustAppend(t, p.l, storedBatch(0))
	testutil.Must(t, p.l.Sync())
	p.flip(offsetName(testDir, 0, segmentSuffix), 0) // a segment with an intact header would be kept
	testutil.Must(t, p.l.TruncateTo(0))
	mustAppend(t, p.l, storedBatch(0))
	testutil.Must(t, p.l.Sync())
	want := mustReadAll(t, p.l, 0)
	if len(want) != 1 {
		t.Fatalf("read %d batches, want the one that was appended after the truncation", len(want))
	}
	_, l := p.restart(p.l, true)
	wantBatches(t, mustReadAll(t, l, 0), want)
}
