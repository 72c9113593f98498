package log

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestAppendReadReopen(t *testing.T) {
	for _, clean := range []bool{true, false} {
		e := newEnv(t, vfstest.NewMem(), withConfig(func(c *Config) { c.SegmentBytes = 4096 }))
		l := e.open()
		if b := l.Bounds(); !b.NeverWritten || b.End != 0 || b.Epoch != -1 {
			t.Fatalf("bounds of an empty log: %+v", b)
		}
		want := appendMany(t, l, 100)
		for _, maxBytes := range []int{1, 300, 5000, 1 << 20} {
			got, err := readAll(l, 0, maxBytes)
			if err != nil {
				t.Fatal(err)
			}
			wantBatches(t, got, want)
		}
		end := l.Bounds().End
		for range 3 {
			e, l = e.restart(l, clean)
			wantBatches(t, mustReadAll(t, l, 0), want)
			if b := l.Bounds(); b.End != end || clean && b.DurableEnd != end {
				t.Fatalf("bounds after reopening: %+v", b)
			}
			want = append(want, appendMany(t, l, 10)...)
			end = l.Bounds().End
		}
		wantBatches(t, mustReadAll(t, l, 0), want)
	}
}

// An idle log uses at most 3 KiB of heap and no goroutine.
func TestIdleLogMemory(t *testing.T) {
	testutil.SlowWithRace(t)
	const logs = 2000
	e := newEnv(t, vfstest.NewMem(), withMode(SyncNone), withShared(func(s *Shared) { s.Files = NewFileCache(100, nil) }))
	dirs := make([]string, logs)
	for i := range dirs {
		dirs[i] = fmt.Sprint(testTopicDir+"/", i)
		l := e.openAt(dirs[i], int32(i))
		for s := range int32(3) {
			mustAppend(t, l, batchSpec{size: 100, producer: &recordbatch.Producer{ID: 1, BaseSequence: s}})
		}
		if err := l.Close(true); err != nil {
			t.Fatal(err)
		}
	}
	goroutines := runtime.NumGoroutine()
	before := liveHeapBytes()
	all := make([]*Log, logs)
	for i := range all {
		all[i] = e.openAt(dirs[i], int32(i))
	}
	each := (liveHeapBytes() - before) / logs
	t.Logf("%d bytes per log", each)
	if each > 3<<10 {
		t.Errorf("an open log takes %d bytes", each)
	}
	if n := runtime.NumGoroutine(); n > goroutines {
		t.Errorf("opening logs started %d goroutines", n-goroutines)
	}
	for _, l := range all {
		if b := l.Bounds(); b.End != ids.Offset(3) {
			t.Fatal(b)
		}
	}
}

func liveHeapBytes() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// TestLogsShareNodeResources runs several logs on one journal, tail cache, file cache and syncer across restarts.
func TestLogsShareNodeResources(t *testing.T) {
	mem := vfstest.NewMem()
	const logs = 12
	models := make([]*model, logs)
	for i := range models {
		models[i] = newModel()
	}
	for run := range 4 {
		mode := []SyncMode{SyncPeriodic, SyncOnCommit, SyncNone, SyncPeriodic}[run]
		e := newEnv(t, mem, withMode(mode), withConfig(func(c *Config) { c.SegmentBytes = 2000 }), withShared(func(s *Shared) {
			s.Files, s.Tail = NewFileCache(minMaxFiles, nil), NewTailCache(nil, 10_000, s.Pool, nil)
		}))
		e.shared.Syncer.Start()
		all := make([]*Log, logs)
		for i := range all {
			all[i] = e.openAt(testDir+"-"+string(rune('a'+i)), int32(i))
			if err := models[i].check(all[i], models[i].end); err != nil {
				t.Fatalf("run %d, log %d: %v", run, i, err)
			}
		}
		for round := range 40 {
			i := (round*7 + run) % logs
			if err := models[i].append(all[i], batchSpec{records: 1 + round%3, size: 10 * round, epoch: ids.LeaderEpoch(run)}.input(t)); err != nil {
				t.Fatal(err)
			}
			switch round % 5 {
			case 1:
				all[i].RequestSync()
			case 3:
				models[i].sync(all[i])
			}
		}
		for i, l := range all {
			if err := models[i].check(l, models[i].end); err != nil {
				t.Fatalf("run %d, log %d: %v", run, i, err)
			}
			if err := l.Close(i%2 == 0); err != nil {
				t.Fatal(err)
			}
		}
		e.shared.Syncer.Close()
		if err := e.journal.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestDelete(t *testing.T) {
	disk := vfstest.NewMem()
	e := newEnv(t, disk)
	l := fiveSegmentLog(t, e)
	if err := l.Delete(); err != nil {
		t.Fatal(err)
	}
	if _, err := disk.Stat(testDir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%v", err)
	}
	if _, err := l.Append(batchSpec{}.input(t)); !errors.Is(err, ErrClosed) {
		t.Errorf("append: %v", err)
	}
	if err := l.Sync(); !errors.Is(err, ErrClosed) {
		t.Errorf("sync: %v", err)
	}
	if _, err := l.Maintain(t.Context()); !errors.Is(err, ErrClosed) {
		t.Errorf("maintain: %v", err)
	}
	if _, _, err := l.Read(0, 20, 100, true, nil); err == nil {
		t.Error("Read succeeded after Delete")
	}
	if err := errors.Join(l.Close(true), l.Close(false), l.Delete()); err != nil {
		t.Error(err)
	}
}
