package log

import (
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestSealRetriesAfterDiskFull(t *testing.T) {
	mem := vfstest.NewMem()
	disk := vfstest.NewFault(mem)
	e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = 700 }))
	l := e.open()
	want := appendMany(t, l, 4)
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	for _, suffix := range []string{producersSuffix, indexSuffix} {
		disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool {
			return op.Kind == vfstest.OpWrite && len(op.Path) > len(suffix) && op.Path[len(op.Path)-len(suffix):] == suffix
		}, Err: syscall.ENOSPC})
		if err := l.sealPending(); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("%s: %v", suffix, err)
		}
		disk.Clear()
	}
	want = append(want, appendMany(t, l, 2)...)
	wantBatches(t, mustReadAll(t, l, 0), want)
	if n := len(l.seals); n == 0 {
		t.Fatal("no pending seals after sealing failed")
	}
	if err := errors.Join(l.Sync(), l.sealPending()); err != nil {
		t.Fatal(err)
	}
	if n := len(l.seals); n != 0 {
		t.Errorf("%d segments are not sealed", n)
	}
	if err := errors.Join(l.Close(true), e.journal.Close()); err != nil {
		t.Fatal(err)
	}
	after := newEnv(t, mem).open()
	for _, s := range after.view.Load().segments[:len(after.view.Load().segments)-1] {
		if !s.sealed {
			t.Errorf("segment %d is not sealed", s.base)
		}
	}
}

func TestSyncErrorDuringSealFailsLog(t *testing.T) {
	for _, kind := range []vfstest.OpKind{vfstest.OpSync, vfstest.OpSyncDir} {
		disk := vfstest.NewFault(vfstest.NewMem())
		e := newEnv(t, disk, withConfig(func(c *Config) { c.SegmentBytes = 700 }))
		l := e.open()
		appendMany(t, l, 4)
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == kind }, Nth: 1, Err: syscall.EIO})
		if err := l.sealPending(); !errors.Is(err, syscall.EIO) {
			t.Errorf("%v: %v", kind, err)
		}
		if _, err := l.Append(batchSpec{}.input(t)); !errors.Is(err, ErrFailed) {
			t.Errorf("%v: Append = %v, want ErrFailed", kind, err)
		}
		if last := e.durable[len(e.durable)-1]; !errors.Is(last.err, ErrFailed) {
			t.Errorf("%v: reported %+v", kind, last)
		}
	}
}

func TestBackgroundSyncDoesNotWaitForMaintenance(t *testing.T) {
	e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = 700 }))
	l := e.open()
	appendMany(t, l, 4)
	l.maintenanceMu.Lock()
	l.syncInBackground()
	if len(l.seals) == 0 {
		t.Error("segment was sealed while maintenanceMu was held")
	}
	l.maintenanceMu.Unlock()
	if _, err := l.Maintain(t.Context()); err != nil || len(l.seals) != 0 {
		t.Errorf("%v, %d left", err, len(l.seals))
	}
}

func TestLatestTwoProducerSnapshotsAreKept(t *testing.T) {
	disk := vfstest.NewMem()
	l := newEnv(t, disk).open()
	for i := range 6 {
		mustAppend(t, l, batchSpec{producer: &recordbatch.Producer{ID: 1, BaseSequence: int32(i)}})
		l.SetCommit(1) // as in a log that was replicated once
		l.SetFloor(l.Bounds().End)
		rollAndSeal(t, l)
	}
	var kept []string
	entries, err := disk.ReadDir(testDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range entries {
		if _, ok := parseOffsetName(f.Name, producersSuffix); ok {
			kept = append(kept, f.Name)
		}
	}
	if want := fmt.Sprint([]string{"00000000000000000005.producers", "00000000000000000006.producers"}); fmt.Sprint(kept) != want {
		t.Errorf("kept %v", kept)
	}
}

func TestProducerOfDeletedBatchesIsRemembered(t *testing.T) {
	for name, disturb := range map[string]func(e *env, l *Log, old journal.Mark) *Log{
		"stale durable mark": func(e *env, l *Log, old journal.Mark) *Log {
			if err := l.shared.Journal.RewindMark(l.shard, old); err != nil {
				t.Fatal(err)
			}
			_, l = e.restart(l, false)
			return l
		},
		"truncation": func(_ *env, l *Log, old journal.Mark) *Log {
			if err := l.TruncateTo(old.End); err != nil {
				t.Fatal(err)
			}
			return l
		},
	} {
		e := newEnv(t, vfstest.NewMem())
		l := e.open()
		retried := batchSpec{producer: &recordbatch.Producer{ID: 1}}
		mustAppend(t, l, retried)
		for range keptSnapshots + 2 {
			rollAndSeal(t, l)
			mustAppend(t, l, batchSpec{})
		}
		if err := l.AdvanceStart(1); err != nil {
			t.Fatal(err)
		}
		e.syncAndMaintain(l)
		rollAndSeal(t, l)
		end := l.Bounds().End
		if name == "truncation" {
			l.SetCommit(end)
		}
		for range keptSnapshots + 1 {
			mustAppend(t, l, batchSpec{})
			rollAndSeal(t, l)
		}
		l = disturb(e, l, journal.Mark{End: end, Segment: end, Bytes: segmentHeaderBytes})
		if !mustAppend(t, l, retried).Duplicate {
			t.Errorf("%s: a retry was stored again", name)
		}
	}
}

// Otherwise a crash during a long pass would make recovery read everything that was written since it began.
func TestSegmentsAreSealedDuringCompaction(t *testing.T) {
	var rolled *segment
	sealedBeforeRename := false
	disk := vfstest.NewMem()
	l := newEnv(t, vfstest.NewFault(disk, vfstest.Rule{Err: errors.ErrUnsupported, Match: func(op vfstest.Op) bool {
		if op.Kind == vfstest.OpRename && rolled != nil {
			sealedBeforeRename = rolled.sealed
		}
		return false
	}}), withConfig(func(c *Config) { c.SegmentBytes, c.Compact, c.Delete = 8*scanBytes, true, false })).open()
	for range 3 {
		mustAppend(t, l, batchSpec{key: "k", size: scanBytes})
	}
	rollAndSeal(t, l)
	l.SetFloor(3)
	mustAppend(t, l, batchSpec{key: "k"})
	cfg := l.currentConfig()
	l.Grant(l.PlanCleanup(cfg, l.shared.nowMs()))

	l.maintenanceMu.Lock()
	defer l.maintenanceMu.Unlock()
	l.mu.Lock()
	rolled = l.active
	err := l.rollLocked()
	l.mu.Unlock()
	l.syncInBackground()
	if err := errors.Join(err, l.compact(t.Context(), &cfg, l.shared.nowMs(), &MaintainResult{})); err != nil {
		t.Fatal(err)
	}
	if !sealedBeforeRename {
		t.Error("the segment was not sealed during the pass")
	}
}
