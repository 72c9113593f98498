package log

import (
	"errors"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/journal"
)

func isSync(op vfstest.Op) bool { return op.Kind == vfstest.OpDatasync || op.Kind == vfstest.OpSync }

// isSegmentSync reports whether op syncs a segment file.
func isSegmentSync(op vfstest.Op) bool { return isSync(op) && path.Ext(op.Path) == segmentSuffix }

func TestSyncAdvancesDurableEnd(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	mustAppend(t, l, batchSpec{records: 3})
	if b := l.Bounds(); b.DurableEnd != 0 {
		t.Errorf("durable before a sync: %+v", b)
	}
	if end, err := l.SyncNow(); err != nil || end != 3 {
		t.Errorf("SyncNow = %d, %v", end, err)
	}
	if b := l.Bounds(); b.DurableEnd != 3 {
		t.Errorf("%+v", b)
	}
	if len(e.durable) != 1 || e.durable[0] != (durableReport{3, nil}) {
		t.Errorf("reported %v", e.durable)
	}
	if got := e.journal.Get(testShard); got.Mark != 3 || got.MarkSegment != 0 || got.MarkBytes != l.Bounds().SizeBytes {
		t.Errorf("mark %+v", got)
	}
	if _, err := l.SyncNow(); err != nil || len(e.durable) != 1 {
		t.Errorf("sync of a clean log: %v, reported %v", err, e.durable)
	}
}

// After a failed sync, all changes are rejected, reads still work, and previously synced records survive a crash.
func TestFailedSyncStopsTheLog(t *testing.T) {
	mem := vfstest.NewMem()
	disk := vfstest.NewFault(mem)
	e := newEnv(t, disk)
	l := e.open()
	first := batchSpec{}.input(t)
	if _, err := l.Append(first); err != nil {
		t.Fatal(err)
	}
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	mustAppend(t, l, batchSpec{})
	disk.Add(vfstest.Rule{Match: isSegmentSync, Nth: 1, Err: syscall.EIO})
	if _, err := l.SyncNow(); errcode.Of(err) != errcode.StorageFailed || !errors.Is(err, ErrFailed) ||
		!errors.Is(err, syscall.EIO) {
		t.Fatalf("the failing sync: %v", err)
	}
	last := e.durable[len(e.durable)-1]
	if last.end != 1 || errcode.Of(last.err) != errcode.StorageFailed {
		t.Errorf("reported %+v", last)
	}
	// The log stays failed even though the disk works again.
	if _, err := l.SyncNow(); !errors.Is(err, ErrFailed) {
		t.Errorf("a later sync: %v", err)
	}
	if _, err := l.Append(batchSpec{}.input(t)); !errors.Is(err, ErrFailed) || errcode.Of(err) != errcode.StorageFailed {
		t.Errorf("a later append: %v", err)
	}
	if err := l.AdvanceStart(2); !errors.Is(err, ErrFailed) {
		t.Errorf("AdvanceStart after the failure: %v", err)
	}
	if _, err := l.Maintain(t.Context()); !errors.Is(err, ErrFailed) {
		t.Errorf("Maintain after the failure: %v", err)
	}
	if err := l.TruncateTo(0); !errors.Is(err, ErrFailed) {
		t.Errorf("a later truncation: %v", err)
	}
	if b := l.Bounds(); b.DurableEnd != 1 || b.End != 2 {
		t.Errorf("%+v", b)
	}
	if got := mustReadAll(t, l, 0); len(got) != 2 {
		t.Errorf("%d batches can be read", len(got))
	}
	if err := l.Close(true); !errors.Is(err, ErrFailed) {
		t.Errorf("a clean close: %v", err)
	}
	l = newEnv(t, mem.CrashImage(rand.New(rand.NewPCG(1, 1)))).open()
	got := mustReadAll(t, l, 0)
	if len(got) == 0 {
		t.Fatal("a synced batch is lost")
	}
	wantBatches(t, got[:1], [][]byte{first.Batch})
}

// TestGroupCommit checks that appends made during a sync share the next sync.
func TestGroupCommit(t *testing.T) {
	const producers = 16
	mem := vfstest.NewMem()
	var syncs atomic.Int64
	gate := make(chan struct{})
	mem.SetHook(func(op vfstest.Op) {
		if isSegmentSync(op) && syncs.Add(1) == 1 {
			<-gate // block the first sync until all producers have appended
		}
	})
	e := newEnv(t, mem, withMode(SyncOnCommit))
	l := e.open()
	var replica sync.Mutex // serializes appends, like the lock of a replica
	var appended atomic.Int64
	var wg sync.WaitGroup
	for range producers {
		in := batchSpec{}.input(t)
		wg.Go(func() {
			replica.Lock()
			r, err := l.Append(in)
			replica.Unlock()
			if err != nil {
				t.Error(err)
			}
			if appended.Add(1) == producers {
				close(gate)
			}
			if end, err := l.SyncNow(); err != nil || end < r.Next {
				t.Errorf("synced to %d of %d: %v", end, r.Next, err)
			}
		})
	}
	wg.Wait()
	if n := syncs.Load(); n > 2 {
		t.Errorf("%d syncs for %d appends", n, producers)
	}
	if b := l.Bounds(); b.DurableEnd != producers {
		t.Errorf("%+v", b)
	}
	if len(l.sync.waiting) != 0 || l.sync.running {
		t.Errorf("%d wait, running %v", len(l.sync.waiting), l.sync.running)
	}
	if err := l.Close(true); err != nil {
		t.Fatal(err)
	}
}

// recordSyncs returns a function that lists the segments and directories that were synced since its last call.
func recordSyncs(disk *vfstest.Mem) func() []string {
	var names []string
	disk.SetHook(func(op vfstest.Op) {
		if isSegmentSync(op) || op.Kind == vfstest.OpSyncDir {
			names = append(names, op.Path)
		}
	})
	return func() []string {
		defer func() { names = nil }()
		return names
	}
}

func wantSynced(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("synced %v, want %v", got, want)
	}
}

// syncAround syncs l, and calls during when the sync has chosen its files.
func syncAround(l *Log, during func()) error {
	l.beginSync()
	defer l.endSync()
	var job syncJob
	if err := l.planSync(&job); err != nil {
		return err
	}
	during()
	failed, err := l.syncFiles(&job)
	return l.finishSync(&job, failed, err)
}

// goSync calls l.Sync on n goroutines in a synctest bubble, and returns once they are blocked or done.
func goSync(l *Log, n int, results chan<- error) {
	for range n {
		go func() { results <- l.Sync() }()
	}
	synctest.Wait()
}

// storedEntry returns the journal entry of the test log that a crash of the process would leave.
func storedEntry(t *testing.T, disk *vfstest.Mem) journal.Entry {
	t.Helper()
	view, err := journal.Load(disk, testData+"/journal")
	testutil.Must(t, err)
	return view.Get(testShard)
}

func TestSyncCoversSegmentsAndThenNewDirectoryEntries(t *testing.T) {
	disk := vfstest.NewMem()
	l := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = segmentEndPos })).open()
	synced := recordSyncs(disk)
	for i, want := range [][]string{
		{segmentPath(0), testDir, testTopicDir, "data/shards", "data"},
		{segmentPath(0)},
		{segmentPath(4), testDir},
	} {
		mustAppend(t, l, storedBatch(ids.Offset(2*i)))
		testutil.Must(t, l.Sync())
		wantSynced(t, synced(), want...)
	}
}

func TestDirectoriesCreatedDuringASyncAreLeftToTheNext(t *testing.T) {
	disk := vfstest.NewMem()
	l := newEnv(t, disk).open()
	testutil.Must(t, syncAround(l, func() { mustAppend(t, l, batchSpec{}) }))
	synced := recordSyncs(disk)
	testutil.Must(t, l.Sync())
	wantSynced(t, synced(), segmentPath(0), testDir, testTopicDir, "data/shards", "data")
}

func TestDirectorySyncFailsTheLogUnlessDescriptorsRanOut(t *testing.T) {
	dirs := []string{testDir, testTopicDir, "data/shards", "data"}
	for i, dir := range dirs {
		for _, cause := range []error{syscall.EIO, syscall.EMFILE} {
			t.Run(strings.ReplaceAll(dir, "/", "_")+"/"+cause.Error(), func(t *testing.T) {
				mem := vfstest.NewMem()
				disk := vfstest.NewFault(mem)
				l := newEnv(t, disk).open()
				mustAppend(t, l, batchSpec{})
				disk.Add(vfstest.Rule{Nth: 1, Err: cause, Match: func(op vfstest.Op) bool {
					return op.Kind == vfstest.OpSyncDir && op.Path == dir
				}})
				fatal := errors.Is(cause, syscall.EIO)
				if end, err := l.SyncNow(); end != 0 || !errors.Is(err, cause) || errors.Is(err, ErrFailed) != fatal {
					t.Fatalf("SyncNow = %d, %v", end, err)
				}
				if got := storedEntry(t, mem); got.SyncFailed != fatal || got.Mark != 0 {
					t.Errorf("the journal has %+v", got)
				}
				if !fatal {
					synced := recordSyncs(mem)
					testutil.Must(t, l.Sync())
					wantSynced(t, synced(), append([]string{segmentPath(0), testDir}, dirs[max(i, 1):]...)...)
				}
			})
		}
	}
}

// A failed roll removes its file again. A power loss must not restore it.
func TestSyncCoversADirectoryThatChangedWithoutAnAppend(t *testing.T) {
	mem := vfstest.NewMem()
	disk := vfstest.NewFault(mem)
	e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
	l := e.open()
	mustAppend(t, l, batchSpec{size: 500})
	testutil.Must(t, l.Sync())
	disk.Add(vfstest.Rule{Match: isSegmentWrite, Nth: 1, Err: syscall.ENOSPC})
	wantAppendError(t, l, batchSpec{size: 500}.input(t), ErrNothingWritten)
	synced := recordSyncs(mem)
	l.RequestSync()
	e.shared.Syncer.RunQueued()
	wantSynced(t, synced(), testDir)
}

func TestSyncOfALogWithoutSegmentsRecordsNoMark(t *testing.T) {
	mem := vfstest.NewMem()
	loseJournal(t, mem)
	disk := vfstest.NewFault(mem)
	e := newEnv(t, disk)
	l := e.open()
	disk.Add(vfstest.Rule{Match: isSegmentWrite, Err: syscall.ENOSPC})
	wantAppendError(t, l, batchSpec{}.input(t), ErrNothingWritten) // it has created the directory
	disk.Add(noDescriptors)
	if err := l.forceSync(); !errors.Is(err, syscall.EMFILE) {
		t.Errorf("got %v, want EMFILE", err)
	}
	disk.Clear()
	testutil.Must(t, l.forceSync())
	if got := e.journal.Get(testShard); got.MarkKnown {
		t.Errorf("the journal has %+v", got)
	}
}

func TestRetriedSyncCoversASegmentThatRolledDuringTheFirstAttempt(t *testing.T) {
	// Without an unsynced append, only the rollback of a failed write needs the sync.
	for _, unsyncedAppend := range []bool{false, true} {
		mem := vfstest.NewMem()
		disk := vfstest.NewFault(mem)
		e := newEnv(t, disk, withMode(SyncNone), withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
		l := e.open()
		mustAppend(t, l, batchSpec{size: 500})
		testutil.Must(t, l.Sync())
		if unsyncedAppend {
			mustAppend(t, l, batchSpec{})
		}
		disk.Add(vfstest.Rule{Match: isSegmentWrite, Nth: 1, Err: syscall.ENOSPC, ShortWrite: true})
		wantAppendError(t, l, batchSpec{}.input(t), ErrNothingWritten)
		old, end := l.active, l.Bounds().End
		err := syncAround(l, func() {
			mustAppend(t, l, batchSpec{size: 500})
			e.shared.Files.closeIdle(&old.h)
			disk.Add(noDescriptors)
		})
		if !errors.Is(err, syscall.EMFILE) {
			t.Fatalf("got %v, want EMFILE", err)
		}
		disk.Clear()
		synced := recordSyncs(mem)
		testutil.Must(t, l.Sync())
		wantSynced(t, synced(), segmentPath(0), segmentPath(end), testDir)
	}
}

func TestSyncSkipsASegmentThatRetentionDeletes(t *testing.T) {
	// A reader keeps the deleted file open, so that the sync still reaches the disk, whose error counts.
	for hasReader, want := range map[bool]error{false: nil, true: ErrFailed} {
		disk := vfstest.NewFault(newStoredLog(t, 2).Mem)
		e := newEnv(t, disk)
		l := e.open()
		if hasReader {
			_, err := l.openFile(l.view.Load().segments[0])
			testutil.Must(t, err)
		}
		disk.Add(vfstest.Rule{Err: syscall.EIO, Match: func(op vfstest.Op) bool {
			return isSync(op) && op.Path == segmentPath(0)
		}})
		err := syncAround(l, func() {
			l.SetFloor(4)
			l.Grant(Permit{Start: 4})
			if res, err := l.EnforceRetention(t.Context()); err != nil || res.DeletedSegments != 1 {
				t.Fatalf("retention: %+v, %v", res, err)
			}
		})
		if !errors.Is(err, want) || (l.Bounds().DurableEnd == 12) != (want == nil) {
			t.Errorf("reader %v: got %v and %+v, want %v", hasReader, err, l.Bounds(), want)
		}
	}
}

func TestMarkExcludesAppendsDuringTheSync(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	mustAppend(t, l, batchSpec{})
	size := l.Bounds().SizeBytes
	testutil.Must(t, syncAround(l, func() { mustAppend(t, l, batchSpec{}) }))
	if got := e.journal.Get(testShard); got.Mark != 1 || got.MarkBytes != size || l.Bounds().DurableEnd != 1 {
		t.Errorf("the journal has %+v, and the log %+v", got, l.Bounds())
	}
}

func TestMarkMovesToANewSegmentWithoutAnAppend(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	mustAppend(t, l, batchSpec{})
	testutil.Must(t, l.Sync())
	rollAndSeal(t, l)
	e.shared.Syncer.RunQueued()
	if got := e.journal.Get(testShard); got.Mark != 1 || got.MarkSegment != 1 || got.MarkBytes != segmentHeaderBytes {
		t.Errorf("the journal has %+v", got)
	}
	if want := []durableReport{{end: 1}}; !slices.Equal(e.durable, want) {
		t.Errorf("reported %v, want %v", e.durable, want)
	}
}

func TestSyncOfRecoveredRecordsIsNotReported(t *testing.T) {
	e := newEnv(t, newStoredLog(t, 10).Mem)
	if end, err := e.open().SyncNow(); err != nil || end != 12 || len(e.durable) > 0 {
		t.Errorf("SyncNow = %d, %v, and reported %v", end, err, e.durable)
	}
}

func TestSyncOfAClosedLogFails(t *testing.T) {
	l := newEnv(t, vfstest.NewMem()).open()
	mustAppend(t, l, batchSpec{})
	testutil.Must(t, l.Close(true))
	if err := l.Sync(); !errors.Is(err, ErrClosed) {
		t.Errorf("got %v, want ErrClosed", err)
	}
}

// Linux may forget a write-back error once a file is closed.
func TestFileStaysPinnedWhileItHasUnsyncedRecords(t *testing.T) {
	for _, tc := range []struct {
		name        string
		appendAgain bool
		fault       *vfstest.Rule
		want        int64
	}{
		{name: "synced"},
		{name: "append_during_the_sync", appendAgain: true, want: 1},
		{name: "sync_will_be_retried", fault: &noDescriptors, want: 1},
		{name: "log_failed", appendAgain: true, fault: &vfstest.Rule{Match: isSegmentSync, Err: syscall.EIO}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			disk := vfstest.NewFault(vfstest.NewMem())
			e := newEnv(t, disk)
			l := e.open()
			mustAppend(t, l, batchSpec{})
			if tc.fault != nil {
				disk.Add(*tc.fault)
			}
			err := syncAround(l, func() {
				if tc.appendAgain {
					mustAppend(t, l, batchSpec{})
				}
			})
			if got := e.shared.Files.pinned.Load(); got != tc.want || (err != nil) != (tc.fault != nil) {
				t.Errorf("%d files are pinned after a sync that returned %v, want %d", got, err, tc.want)
			}
		})
	}
}

func TestLogIsScheduledOnlyOnce(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l, s := e.open(), e.shared.Syncer
	appendMany(t, l, 3)
	for range 2 {
		testutil.Must(t, syncAround(l, l.RequestSync))
		l.RequestSync()
	}
	if len(s.dirty) != 1 || s.queue.len() != 1 {
		t.Errorf("the syncer lists the log %d times as dirty and %d times as requested", len(s.dirty), s.queue.len())
	}
}

func TestSyncRequestedDuringAnotherRunsAfterIt(t *testing.T) {
	for name, tc := range map[string]struct {
		request func(*Log)
		want    ids.Offset
	}{
		"no_request":    {func(*Log) {}, 1},
		"request":       {(*Log).RequestSync, 2},
		"periodic_sync": {(*Log).syncInBackground, 2},
	} {
		e := newEnv(t, vfstest.NewMem())
		l := e.open()
		mustAppend(t, l, batchSpec{})
		testutil.Must(t, syncAround(l, func() {
			mustAppend(t, l, batchSpec{})
			tc.request(l)
			if end := l.Bounds().DurableEnd; end != 0 {
				t.Errorf("%s: a second sync has overlapped the first and reached %d", name, end)
			}
		}))
		e.shared.Syncer.RunQueued()
		if got := l.Bounds().DurableEnd; got != tc.want {
			t.Errorf("%s: the durable end is %d, want %d", name, got, tc.want)
		}
	}
}

func TestBackgroundSyncSealsRolledSegments(t *testing.T) {
	d := storedLog{vfstest.NewMem(), t}
	e := newEnv(t, d.Mem, withConfig(func(c *Config) { c.SegmentBytes = 1000 }))
	l := e.open()
	mustAppend(t, l, batchSpec{size: 500})
	mustAppend(t, l, batchSpec{size: 500})
	e.shared.Syncer.RunQueued()
	if !d.exists(0, indexSuffix) || l.Bounds().DurableEnd != 2 {
		t.Errorf("index written: %v, %+v", d.exists(0, indexSuffix), l.Bounds())
	}
}

func TestEveryWaiterGetsTheResultOfASync(t *testing.T) {
	for _, want := range []error{nil, syscall.EIO} {
		synctest.Test(t, func(t *testing.T) {
			disk := vfstest.NewFault(vfstest.NewMem())
			l := newEnv(t, disk).open()
			mustAppend(t, l, batchSpec{})
			results := make(chan error, 4)
			_ = syncAround(l, func() {
				goSync(l, 2, results) // the running sync covers these
				mustAppend(t, l, batchSpec{})
				goSync(l, 2, results)
				if len(results) > 0 {
					t.Error("Sync returned before the running sync had finished")
				}
				if want != nil {
					disk.Add(vfstest.Rule{Match: isSegmentSync, Nth: 1, Err: want})
				}
			})
			for range cap(results) {
				if err := <-results; !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			}
			if end := l.Bounds().DurableEnd; (end == 2) != (want == nil) {
				t.Errorf("the durable end is %d after %v", end, want)
			}
		})
	}
}

func TestSyncsOfTruncatedRecordsReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		l := newEnv(t, disk).open()
		mustAppend(t, l, batchSpec{})
		mustAppend(t, l, batchSpec{})
		resume, results := make(chan struct{}), make(chan error, 3)
		disk.Add(vfstest.Rule{Match: opIn(vfstest.OpTruncate), Block: resume})
		go func() { results <- l.TruncateTo(1) }()
		synctest.Wait()
		goSync(l, 2, results)
		close(resume)
		for range cap(results) {
			testutil.Must(t, <-results)
		}
	})
}

func TestCloseAndForcedSyncWaitForARunningSync(t *testing.T) {
	for name, call := range map[string]func(*Log) error{
		"close":       func(l *Log) error { return l.Close(false) },
		"forced_sync": (*Log).forceSync,
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newEnv(t, vfstest.NewMem()).open()
			mustAppend(t, l, batchSpec{})
			done := make(chan error, 1)
			_ = syncAround(l, func() { // it fails if its file is closed
				go func() { done <- call(l) }()
				if synctest.Wait(); len(done) > 0 {
					t.Errorf("%s: returned during the sync", name)
				}
			})
			testutil.Must(t, <-done)
		})
	}
}

// No later sync would unpin the file of a closed log.
func TestFailedSyncAttemptDoesNotKeepAFileOfAClosedLogOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem())
		e := newEnv(t, disk)
		l := e.open()
		mustAppend(t, l, batchSpec{})
		_, err := l.openFile(l.active) // as a reader does
		testutil.Must(t, err)
		disk.Add(noDescriptors)
		closed := make(chan error)
		err = syncAround(l, func() {
			go func() { closed <- l.Close(false) }()
			synctest.Wait()
		})
		testutil.Must(t, <-closed)
		e.shared.Files.release(&l.active.h)
		if n := e.shared.Files.Open(); n != 0 || !errors.Is(err, syscall.EMFILE) {
			t.Errorf("%d files are open after a sync that returned %v", n, err)
		}
	})
}

func TestSyncAgeCountsFromTheFirstUnsyncedAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const age = time.Minute
		e := newEnv(t, vfstest.NewMem(), withMode(SyncNone), withConfig(func(c *Config) { c.SyncAge = age }))
		l := e.open()
		wantDurableAfter := func(d time.Duration, want ids.Offset) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			e.shared.Syncer.RunQueued()
			if got := l.Bounds().DurableEnd; got != want {
				t.Fatalf("the durable end is %d, want %d", got, want)
			}
		}
		for _, end := range []ids.Offset{0, 3} {
			for range 3 {
				mustAppend(t, l, batchSpec{})
				wantDurableAfter(age/4, end)
			}
			wantDurableAfter(age/4-1, end)
			wantDurableAfter(1, end+3)
		}
		// A new limit replaces the running timer.
		mustAppend(t, l, batchSpec{})
		e.config.SyncAge = 0
		l.SetConfig(e.config)
		wantDurableAfter(0, 7)
		mustAppend(t, l, batchSpec{})
		wantDurableAfter(2*age, 7)
	})
}

func TestOnlyThePeriodicModeSyncsWithoutARequest(t *testing.T) {
	for mode, want := range map[SyncMode]ids.Offset{SyncNone: 0, SyncOnCommit: 0, SyncPeriodic: 1} {
		e := newEnv(t, vfstest.NewMem(), withMode(mode))
		l := e.open()
		mustAppend(t, l, batchSpec{})
		e.shared.Syncer.syncDirty()
		if got := l.Bounds().DurableEnd; got != want {
			t.Errorf("%v: the durable end is %d, want %d", mode, got, want)
		}
	}
}

func TestMarkAndCommitOffsetAreWrittenWithinAnInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewMem()
		e := newEnv(t, disk, withMode(SyncOnCommit))
		l := e.open()
		e.shared.Syncer.Start()
		defer e.shared.Syncer.Close()
		wantStored := func(mark, commit ids.Offset) {
			t.Helper()
			time.Sleep(e.shared.Syncer.interval)
			synctest.Wait()
			if got := storedEntry(t, disk); got.Mark != mark || got.Commit != commit {
				t.Errorf("the journal has %+v, want the mark %d and the commit offset %d", got, mark, commit)
			}
		}
		mustAppend(t, l, batchSpec{})
		testutil.Must(t, l.Sync())
		wantStored(1, 0)
		mustAppend(t, l, batchSpec{})
		l.SetCommit(2)
		wantStored(1, 1) // a power loss could let other records take the unsynced offset
		testutil.Must(t, l.Sync())
		wantStored(2, 2)
	})
}
