package log

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"path"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

// fiveSegmentLog returns a synced log of five segments with four records each, timestamped a minute apart.
func fiveSegmentLog(t testing.TB, e *env) *Log {
	t.Helper()
	l := e.open()
	start := e.now.UnixMilli()
	for i := range 5 {
		if i > 0 {
			rollAndSeal(t, l)
		}
		mustAppend(t, l, batchSpec{records: 4, size: 200, timestamp: start + int64(i)*60_000})
	}
	if n := len(l.view.Load().segments); n != 5 {
		t.Fatalf("%d segments", n)
	}
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	return l
}

// newReserve returns a disk reserve that takes the capacity of its volume from space. The zero value is unlimited.
func newReserve(t *testing.T, space *vfs.Space) *diskreserve.Reserve {
	t.Helper()
	reserve, err := diskreserve.Open(diskreserve.Options{
		FS: vfstest.NewMem(), Dir: "reserve", Logger: zap.NewNop(),
		Space: func() (vfs.Space, error) { return *space, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	return reserve
}

func newEnvWithReserve(t *testing.T) (*env, *diskreserve.Reserve) {
	t.Helper()
	reserve := newReserve(t, &vfs.Space{})
	return newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Reserve = reserve })), reserve
}

func TestCompactedLogRollsOnFullDisk(t *testing.T) {
	e, reserve := newEnvWithReserve(t)
	e.config.Compact = true
	l := e.open()
	mustAppend(t, l, batchSpec{key: "k"})
	e.now = e.now.Add(fullDiskSegmentAge)
	for _, full := range []bool{false, true} {
		if res, err := l.Maintain(t.Context()); err != nil || res.Rolled != full {
			t.Errorf("full=%v: got %+v, %v", full, res, err)
		}
		reserve.Release()
	}
}

func TestRetention(t *testing.T) {
	const segment = 1000 // approximate size in bytes
	tests := []struct {
		name   string
		config func(*Config)
		floor  ids.Offset
		start  ids.Offset // passed to AdvanceStart
		after  time.Duration
		want   ids.Offset // log start afterwards
		rolled bool
	}{
		{name: "unlimited", floor: 20, want: 0},
		{name: "bytes", config: func(c *Config) { c.RetentionBytes = 2*segment + 100 }, floor: 20, want: 8},
		{name: "bytes_keeps_active", config: func(c *Config) { c.RetentionBytes = 1 }, floor: 20, want: 16},
		{name: "bytes_not_past_floor", config: func(c *Config) { c.RetentionBytes = 1 }, floor: 9, want: 8},
		{name: "floor_zero", config: func(c *Config) { c.RetentionBytes = 1 }, floor: 0, want: 0},
		{
			name: "age_of_some", config: func(c *Config) { c.RetentionAge = time.Hour },
			after: time.Hour + 90*time.Second, floor: 20, want: 8,
		},
		{
			name: "age_of_exactly_the_limit", config: func(c *Config) { c.RetentionAge = time.Hour },
			after: time.Hour + 3*time.Millisecond, floor: 20, want: 0,
		},
		{
			name: "age_zero", config: func(c *Config) { c.RetentionAge = 0 }, after: 4 * time.Millisecond,
			floor: 20, want: 4,
		},
		{
			name: "age_of_all_rolls", config: func(c *Config) { c.RetentionAge = time.Hour }, after: 2 * time.Hour,
			floor: 20, want: 20, rolled: true,
		},
		{
			name: "age_of_all_not_past_floor", config: func(c *Config) { c.RetentionAge = time.Hour },
			after: 2 * time.Hour, floor: 18, want: 16,
		},
		{
			name:   "delete_policy_off",
			config: func(c *Config) { c.RetentionAge, c.RetentionBytes, c.Delete = 1, 1, false }, after: time.Hour,
			floor: 20, want: 0,
		},
		{name: "explicit_start", config: func(c *Config) { c.Delete = false }, start: 9, floor: 20, want: 9},
		{
			name: "segment_age_rolls", config: func(c *Config) { c.SegmentAge = time.Minute * 10 }, after: time.Hour,
			floor: 20, want: 0, rolled: true,
		},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			disk := vfstest.NewMem()
			e := newEnv(t, disk)
			l := fiveSegmentLog(t, e)
			if tc.config != nil {
				tc.config(&e.config)
			}
			l.SetConfig(e.config)
			if err := l.AdvanceStart(tc.start); err != nil {
				t.Fatal(err)
			}
			e.now = e.now.Add(tc.after)
			l.SetFloor(tc.floor)
			res, err := l.Maintain(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			b := l.Bounds()
			if b.Start != tc.want || res.Rolled != tc.rolled || b.End != 20 {
				t.Errorf("start %d, rolled %v, want %d, %v", b.Start, res.Rolled, tc.want, tc.rolled)
			}
			if _, _, err := l.Read(tc.want-1, 20, 100, true, nil); errcode.Of(err) != errcode.OffsetOutOfRange {
				t.Errorf("reading below the start: %v", err)
			}
			var out *errcode.RangeError
			if _, _, err := l.Read(tc.want-1, 20, 100, true, nil); tc.want > 0 &&
				(!errors.As(err, &out) || !out.TooOld() || out.Start != int64(tc.want)) {
				t.Errorf("reading below the start: %v", err)
			}
			first := l.view.Load().segments[0].base
			for _, s := range segmentFiles(t, disk) {
				if base, ok := parseOffsetName(path.Base(s), segmentSuffix); !ok || base < first {
					t.Errorf("%s is still there", s)
				}
			}
			mustAppend(t, l, batchSpec{})
			_, l = e.restart(l, false)
			if got := l.Bounds(); got.Start != b.Start || got.End != 21 {
				t.Errorf("after a restart: %+v, was %+v", got, b)
			}
		})
	}
}

func TestRetentionFallsBackToCreationTime(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.RetentionAge = time.Hour }))
	l := e.open()
	mustAppend(t, l, batchSpec{timestamp: -1})
	rollAndSeal(t, l)
	l.SetFloor(1)
	if _, err := l.Maintain(t.Context()); err != nil || l.Bounds().Start != 0 {
		t.Fatalf("%v, start %d", err, l.Bounds().Start)
	}
	e.now = e.now.Add(2 * time.Hour)
	if _, err := l.Maintain(t.Context()); err != nil || l.Bounds().Start != 1 {
		t.Errorf("%v, start %d", err, l.Bounds().Start)
	}
}

func TestRetentionRetriesFailedDeletion(t *testing.T) {
	mem := vfstest.NewMem()
	disk := vfstest.NewFault(mem)
	e := newEnv(t, disk)
	l := fiveSegmentLog(t, e)
	e.config.RetentionBytes = 1
	l.SetConfig(e.config)
	l.SetFloor(20)
	disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpRemove }, Err: syscall.EIO})
	if _, err := l.Maintain(t.Context()); !errors.Is(err, syscall.EIO) {
		t.Fatalf("%v", err)
	}
	mustAppend(t, l, batchSpec{})
	disk.Clear()
	if _, err := l.Maintain(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := len(segmentFiles(t, mem)); n != 1 {
		t.Errorf("%d files are left", n)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.Maintain(ctx); err != nil {
		t.Errorf("with a canceled context: %v", err)
	}
}

func TestRecordsWithoutTimestampsAgeFromLastWrite(t *testing.T) {
	for _, restart := range []bool{false, true} {
		e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.RetentionAge = time.Hour }))
		l := e.open()
		mustAppend(t, l, batchSpec{timestamp: -1})
		e.now = e.now.Add(59 * time.Minute)
		mustAppend(t, l, batchSpec{timestamp: -1})
		if restart {
			e, l = e.restart(l, true)
		}
		l.SetFloor(2)
		for _, want := range []ids.Offset{0, 2} {
			e.now = e.now.Add(59 * time.Minute)
			if _, err := l.Maintain(t.Context()); err != nil || l.Bounds().Start != want {
				t.Errorf("restart %v: error %v, log start %d, want %d", restart, err, l.Bounds().Start, want)
			}
			e.now = e.now.Add(2 * time.Minute)
		}
	}
}

// opOn returns a predicate that matches one kind of operation on the files with the given suffix.
func opOn(kind vfstest.OpKind, suffix string) func(vfstest.Op) bool {
	return func(op vfstest.Op) bool { return op.Kind == kind && strings.HasSuffix(op.Path, suffix) }
}

func TestMaintenanceOfALogWithoutRecordsDoesNothing(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
	if res := e.syncAndMaintain(e.open()); res != (MaintainResult{}) {
		t.Errorf("got %+v", res)
	}
}

func TestMaintainRollsTheActiveSegmentByAge(t *testing.T) {
	exhausted := vfs.Space{TotalBytes: 1 << 30}
	for _, tc := range []struct {
		name   string
		config Config
		full   bool
		space  vfs.Space
		want   bool
	}{
		{name: "segment age", config: Config{SegmentAge: time.Minute}, want: true},
		{name: "below the segment age", config: Config{SegmentAge: time.Minute + time.Millisecond}},
		{name: "maximum compaction lag", config: Config{Compact: true, MaxCompactionLag: time.Minute}, want: true},
		{name: "maximum compaction lag without compaction", config: Config{MaxCompactionLag: time.Minute}},
		{name: "full disk without compaction", full: true},
		{name: "segment age on a full disk", config: Config{SegmentAge: time.Minute}, full: true, want: true},
		{name: "reserve used up", config: Config{SegmentAge: time.Minute}, full: true, space: exhausted},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var space vfs.Space
			reserve := newReserve(t, &space)
			e := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Reserve = reserve }))
			e.config = tc.config
			l := e.open()
			mustAppend(t, l, batchSpec{key: "k"})
			space = tc.space
			if tc.full {
				reserve.Release()
			}
			e.now = e.now.Add(time.Minute)
			if res := e.syncAndMaintain(l); res.Rolled != tc.want {
				t.Errorf("got %+v, want Rolled = %v", res, tc.want)
			}
		})
	}
}

func TestEmptyActiveSegmentIsNotRolled(t *testing.T) {
	e := newEnv(t, vfstest.NewMem())
	l := e.open()
	sealAfter(t, l, batchSpec{}.input(t))
	e.now = e.now.Add(defaultSegmentAge)
	e.syncAndMaintain(l)
	wantSegments(t, l, 0, 1)
}

func TestCompactionRunsAfterAFailedRollOnlyIfTheDiskIsFull(t *testing.T) {
	for cause, compacted := range map[syscall.Errno]int{syscall.ENOSPC: 1, syscall.EIO: 0} {
		disk := vfstest.NewFault(vfstest.NewMem())
		e := newEnv(t, disk, withConfig(enableCompaction))
		l := e.open()
		sealAfter(t, l, plainBatch(t, "a", "1", "a", "2"))
		mustAppend(t, l, batchSpec{key: "b"})
		l.SetFloor(3)
		e.now = e.now.Add(defaultSegmentAge)
		disk.Add(vfstest.Rule{Match: isSegmentWrite, Err: cause})
		if res, err := l.Maintain(t.Context()); !errors.Is(err, cause) || res.Rolled || res.Compacted != compacted {
			t.Errorf("%v: got %+v, %v; want %d segments compacted", cause, res, err, compacted)
		}
	}
}

func TestEnforceRetentionDoesNotCompact(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(enableCompaction))
	l := e.open()
	sealAfter(t, l, plainBatch(t, "a", "1"))
	size := l.view.Load().segments[0].size.Load()
	sealAfter(t, l, plainBatch(t, "a", "2", "a", "3"))
	l.SetFloor(3)
	l.Grant(Permit{Start: 1})
	res, err := l.EnforceRetention(t.Context())
	if want := (MaintainResult{DeletedSegments: 1, DeletedBytes: size}); err != nil || res != want {
		t.Errorf("got %+v, %v, want %+v", res, err, want)
	}
	wantRecordsBelow(t, l, 3, 1, 2)
}

func TestEnforceRetentionInterruptsAPassOnlyIfCompactionWasTurnedOff(t *testing.T) {
	for _, compact := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			disk, gate := vfstest.NewFault(vfstest.NewMem()), make(chan struct{})
			e := newEnv(t, disk, withConfig(enableCompaction))
			l := e.open()
			sealAfter(t, l, plainBatch(t, "a", "1", "a", "2"))
			disk.Add(vfstest.Rule{Match: opOn(vfstest.OpOpen, cleanedSuffix), Block: gate})
			var wg sync.WaitGroup
			wg.Go(func() {
				if res := e.syncAndMaintain(l); res.Compacted > 0 != compact {
					t.Errorf("compact = %v: the pass returned %+v", compact, res)
				}
			})
			synctest.Wait()
			e.config.Compact = compact
			l.SetConfig(e.config)
			l.Grant(Permit{Start: 2})
			var returned atomic.Bool
			wg.Go(func() {
				defer returned.Store(true)
				if res, err := l.EnforceRetention(t.Context()); err != nil || res.DeletedSegments > 0 == compact {
					t.Errorf("compact = %v: EnforceRetention returned %+v, %v", compact, res, err)
				}
			})
			for !returned.Load() && l.preemptors.Load() == 0 { // synctest.Wait does not return during a wait for a mutex
				runtime.Gosched()
			}
			close(gate)
			wg.Wait()
		})
	}
}

func TestRetentionAgeAfterARestart(t *testing.T) {
	// The segment was rolled 59 minutes before the restart. Timestamp 0 is long ago, but -1 means none.
	for _, tc := range []struct {
		timestamp int64
		starts    []ids.Offset // of the log at the restart, and two minutes later
	}{
		{timestamp: 0, starts: []ids.Offset{1, 1}},
		{timestamp: -1, starts: []ids.Offset{0, 1}},
	} {
		e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.RetentionAge = time.Hour }))
		l := e.open()
		sealAfter(t, l, keyedBatch(t, recordbatch.BuilderOptions{}, tc.timestamp, "k", "v"))
		e.now = e.now.Add(59 * time.Minute)
		e, l = e.restart(l, true)
		for i, want := range tc.starts {
			if e.syncAndMaintain(l); l.Bounds().Start != want {
				t.Errorf("timestamp %d, pass %d: the log starts at %d, want %d", tc.timestamp, i, l.Bounds().Start, want)
			}
			e.now = e.now.Add(2 * time.Minute)
		}
	}
}

func TestSegmentIsDeletedOnlyAfterItsSuccessorIsSynced(t *testing.T) {
	// Each case continues a log whose segment at offset 0 is sealed. Then every sync of a segment fails.
	for _, tc := range []struct {
		name    string
		proceed func(*testing.T, *Log)
		deleted bool
	}{
		{"header not synced", func(t *testing.T, l *Log) {}, false},
		{"active with unsynced records", func(t *testing.T, l *Log) {
			appendAndSync(t, l)
			mustAppend(t, l, batchSpec{})
		}, true},
		{"rolled with unsynced records", func(t *testing.T, l *Log) {
			appendAndSync(t, l)
			mustAppend(t, l, batchSpec{})
			rollWithoutSync(t, l)
		}, false},
		{"rolled and synced", func(t *testing.T, l *Log) {
			appendAndSync(t, l)
			rollWithoutSync(t, l)
		}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			disk := vfstest.NewFault(vfstest.NewMem())
			l := newEnv(t, disk).open()
			appendAndSync(t, l)
			rollAndSeal(t, l)
			tc.proceed(t, l)
			l.SetFloor(1)
			l.Grant(Permit{Start: 1})
			disk.Add(vfstest.Rule{Match: isSegmentSync, Err: syscall.EIO})
			var want error = ErrFailed
			if tc.deleted {
				want = nil
			}
			_, err := l.Maintain(t.Context())
			kept := slices.Contains(segmentFiles(t, disk), offsetName(testDir, 0, segmentSuffix))
			if !errors.Is(err, want) || kept == tc.deleted {
				t.Errorf("got %v, want %v; the first segment was kept: %v", err, want, kept)
			}
		})
	}
}

func appendAndSync(t *testing.T, l *Log) {
	t.Helper()
	mustAppend(t, l, batchSpec{})
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
}

func TestRetentionLeavesLaterSegmentsToBeSyncedAndSealed(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk)
	l := fiveSegmentLog(t, e)
	mustAppend(t, l, batchSpec{})
	rollWithoutSync(t, l)
	l.SetFloor(4)
	l.Grant(Permit{Start: 4})
	if res, err := l.Maintain(t.Context()); err != nil || res.DeletedSegments != 1 {
		t.Fatalf("got %+v, %v", res, err)
	}
	e.syncAndMaintain(l)
	if _, err := disk.Stat(offsetName(testDir, 16, indexSuffix)); err != nil {
		t.Errorf("the rolled segment is not sealed: %v", err)
	}
	if end := newEnv(t, worstCaseCrash(disk)).open().Bounds().End; end != 21 {
		t.Errorf("after a power loss, the log ends at %d, want 21", end)
	}
}

func TestSegmentThatIsDeletedBeforeItIsSealedLeavesNothingBehind(t *testing.T) {
	disk, node := vfstest.NewFault(vfstest.NewMem()), budget.NewNode(64<<20)
	e := newEnv(t, disk, withShared(func(s *Shared) { s.Memory = node }))
	l := e.open()
	appendAndSync(t, l)
	rollWithoutSync(t, l)
	l.SetFloor(1)
	l.Grant(Permit{Start: 1})
	disk.Add(noSpace)
	if res, err := l.Maintain(t.Context()); !errors.Is(err, syscall.ENOSPC) || res.DeletedSegments != 1 {
		t.Fatalf("got %+v, %v", res, err)
	}
	disk.Clear()
	e.syncAndMaintain(l)
	if _, err := disk.Stat(offsetName(testDir, 0, indexSuffix)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("index file of the deleted segment: %v", err)
	}
	if used := node.Share(budget.SegmentIndexes).Used(); used != 0 {
		t.Errorf("%d bytes of index memory are still charged", used)
	}
}

// Elections compare replicas by this epoch.
func TestEpochOfTheLastDeletedRecordSurvivesAPowerLoss(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk)
	l := e.open()
	mustAppend(t, l, batchSpec{epoch: 3})
	l.Grant(Permit{Start: 1})
	e.syncAndMaintain(l)
	for seed := range uint64(10) {
		b := newEnv(t, disk.CrashImage(rand.New(rand.NewPCG(3, seed)))).open().Bounds()
		if b.Start != 1 || b.End != 1 || b.Epoch != 3 {
			t.Fatalf("seed %d: got %+v, want an empty log at 1 with epoch 3", seed, b)
		}
	}
}

func TestStartThatCouldNotBeStoredIsWrittenInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem()
		disk := vfstest.NewFault(mem)
		e := newEnv(t, disk)
		l := fiveSegmentLog(t, e)
		e.shared.Syncer.Start()
		defer e.shared.Syncer.Close()
		time.Sleep(24 * time.Hour) // until the syncer is idle
		disk.Add(noSpace)
		l.Grant(Permit{Start: 4})
		e.syncAndMaintain(l)
		disk.Clear()
		time.Sleep(24 * time.Hour)
		if got := newEnv(t, copyDisk(t, mem)).journal.Get(testShard); got.Start != 4 || got.StartEpoch != 0 {
			t.Errorf("the journal has %+v, want start 4 with epoch 0", got)
		}
	})
}

// Otherwise a power loss could undo the rename but keep the deletions.
func TestMergedSegmentsAreDeletedOnlyAfterTheRenameIsSynced(t *testing.T) {
	for _, tc := range []struct {
		cause syscall.Errno
		retry error // while the cause lasts
		later error // once the directory can be synced
		files int
	}{
		{syscall.EMFILE, syscall.EMFILE, nil, 2},
		{syscall.EIO, ErrFailed, ErrFailed, 3}, // a retried sync could succeed without writing anything
	} {
		disk := vfstest.NewFault(vfstest.NewMem())
		l := newEnv(t, disk, withConfig(enableCompaction)).open()
		sealAfter(t, l, plainBatch(t, "a", "1"))
		sealAfter(t, l, plainBatch(t, "b", "1"))
		l.SetFloor(2)
		disk.Add(vfstest.Rule{Match: opIn(vfstest.OpSyncDir), Err: tc.cause})
		if _, err := l.Maintain(t.Context()); !errors.Is(err, tc.cause) {
			t.Fatalf("got %v, want %v", err, tc.cause)
		}
		if _, err := l.EnforceRetention(t.Context()); !errors.Is(err, tc.retry) || len(segmentFiles(t, disk)) != 3 {
			t.Errorf("while %v lasts: %v; files %v", tc.cause, err, segmentFiles(t, disk))
		}
		disk.Clear()
		if _, err := l.Maintain(t.Context()); !errors.Is(err, tc.later) || len(segmentFiles(t, disk)) != tc.files {
			t.Errorf("after %v: %v; files %v", tc.cause, err, segmentFiles(t, disk))
		}
	}
}

// The syncer cannot seal while retention runs, and recovery has to scan every segment that is not sealed.
func TestSegmentsAreSealedBetweenDeletions(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk)
	l := fiveSegmentLog(t, e)
	l.Grant(Permit{Start: 8})
	indexErr := errors.New("the second segment was not deleted")
	disk.SetHook(func(op vfstest.Op) {
		switch {
		case opOn(vfstest.OpRemove, offsetName(testDir, 0, segmentSuffix))(op):
			rollWithoutSync(t, l)
			e.shared.Syncer.RunQueued()
		case opOn(vfstest.OpRemove, offsetName(testDir, 4, segmentSuffix))(op):
			_, indexErr = disk.Stat(offsetName(testDir, 16, indexSuffix))
		}
	})
	if e.syncAndMaintain(l); indexErr != nil {
		t.Errorf("index of the segment that was rolled meanwhile: %v", indexErr)
	}
}
