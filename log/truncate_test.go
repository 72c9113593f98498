package log

import (
	"errors"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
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
