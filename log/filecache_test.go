package log

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	dto "github.com/prometheus/client_model/go"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

// countingFS wraps an FS and tracks the current and peak number of open files.
type countingFS struct {
	vfs.FS
	open, peak atomic.Int64
}

type countedFile struct {
	vfs.File
	fs *countingFS
}

func (c *countingFS) OpenFile(name string, flag int, perm os.FileMode) (vfs.File, error) {
	f, err := c.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	n := c.open.Add(1)
	for m := c.peak.Load(); n > m && !c.peak.CompareAndSwap(m, n); m = c.peak.Load() {
	}
	return countedFile{f, c}, nil
}

func (f countedFile) Close() error {
	f.fs.open.Add(-1)
	return f.File.Close()
}

func TestFileCacheLimitsOpenFiles(t *testing.T) {
	const limit, logs = 20, 100
	fs := &countingFS{FS: vfstest.NewMem()}
	e := newEnv(t, fs, withMode(SyncNone), withShared(func(s *Shared) { s.Files = NewFileCache(limit, nil) }))
	var all []*Log
	for i := range int32(logs) {
		all = append(all, e.openAt(fmt.Sprint(testTopicDir+"/", i), i))
	}
	for round := range 3 {
		for _, l := range all {
			mustAppend(t, l, batchSpec{})
		}
		for i, l := range all {
			if got := mustReadAll(t, l, 0); len(got) != round+1 {
				t.Fatalf("log %d has %d batches", i, len(got))
			}
		}
	}
	if most := fs.peak.Load(); most > limit+4 { // allow for the journal and files about to be evicted
		t.Errorf("up to %d files were open", most)
	}
	if n := e.shared.Files.Open(); n > limit {
		t.Errorf("%d files are open", n)
	}
	for _, l := range all {
		if err := l.Close(true); err != nil {
			t.Fatal(err)
		}
	}
	if n := fs.open.Load(); n != 1 {
		t.Errorf("%d files are open in addition to the journal", n-1)
	}
}

// Files with unsynced data stay open, up to half the cache. Appends still succeed beyond that.
func TestPinnedFiles(t *testing.T) {
	fs := &countingFS{FS: vfstest.NewMem()}
	e := newEnv(t, fs, withShared(func(s *Shared) { s.Files = NewFileCache(minMaxFiles, nil) }))
	var all []*Log
	pinned := 0
	for i := range int32(3 * minMaxFiles) {
		l := e.openAt(fmt.Sprint(testTopicDir+"/", i), i)
		all = append(all, l)
		mustAppend(t, l, batchSpec{})
		if l.pinned != nil {
			pinned++
		}
	}
	if pinned != minMaxFiles/2 || fs.peak.Load() > minMaxFiles+4 {
		t.Errorf("%d files are pinned, up to %d were open", pinned, fs.peak.Load())
	}
	e.shared.Syncer.syncDirty()
	for i, l := range all {
		if l.pinned != nil || l.Bounds().DurableEnd != 1 {
			t.Errorf("log %d: pinned %v, %+v", i, l.pinned != nil, l.Bounds())
		}
	}
	if n := e.shared.Files.pinned.Load(); n != 0 {
		t.Errorf("%d files are pinned after the sync", n)
	}
}

func TestFileCacheRejectsOpenAtHardLimit(t *testing.T) {
	disk := vfstest.NewMem()
	notified := 0
	c := NewFileCache(minMaxFiles, nil)
	c.onPressure = func() { notified++ }
	handles := make([]fileHandle, overflowFactor*minMaxFiles+1)
	for i := range handles {
		overwriteFile(t, disk, offsetName("", ids.Offset(i), segmentSuffix), nil)
		notified = 0
		_, err := c.acquire(&handles[i], disk, "", ids.Offset(i))
		if last := i == len(handles)-1; last != errors.Is(err, errTooManyFiles) {
			t.Fatalf("file %d: %v", i, err)
		}
	}
	if notified == 0 {
		t.Error("the rejected open did not call onPressure")
	}
	c.release(&handles[0])
	if _, err := c.acquire(&handles[len(handles)-1], disk, "", ids.Offset(len(handles)-1)); err != nil {
		t.Errorf("after a release: %v", err)
	}
}

// TestFileCacheConcurrent checks that no file is used after it is closed, under concurrent acquisition and eviction.
func TestFileCacheConcurrent(t *testing.T) {
	disk := vfstest.NewMem()
	c := NewFileCache(minMaxFiles, nil)
	const files = 64
	var handles [files]fileHandle
	for i := range handles {
		overwriteFile(t, disk, offsetName("", ids.Offset(i), segmentSuffix), []byte{byte(i)})
	}
	var wg sync.WaitGroup
	for g := range 8 {
		wg.Go(func() {
			for i := range 3000 {
				n := (i*7 + g*13) % files
				h := &handles[n]
				f, err := c.acquire(h, disk, "", ids.Offset(n))
				if err != nil {
					if !errors.Is(err, ErrClosed) && !errors.Is(err, errTooManyFiles) {
						t.Error(err)
					}
					continue
				}
				var b [1]byte
				if _, err := f.ReadAt(b[:], 0); err != nil || b[0] != byte(n) {
					t.Errorf("file %d reads %d, %v", n, b[0], err)
				}
				c.release(h)
				if i == 2500 && g == 0 {
					c.retire(&handles[3])
				}
			}
		})
	}
	wg.Wait()
	if _, err := c.acquire(&handles[3], disk, "", 3); !errors.Is(err, ErrClosed) {
		t.Errorf("acquire of a retired handle = %v, want ErrClosed", err)
	}
	if n := c.Open(); n > minMaxFiles {
		t.Errorf("%d are open", n)
	}
}

func TestEMFILEDoesNotFailLog(t *testing.T) {
	disk := vfstest.NewFault(vfstest.NewMem())
	e := newEnv(t, disk, withMode(SyncNone), withShared(func(s *Shared) { s.Files = NewFileCache(minMaxFiles, nil) }))
	l := e.open()
	want := appendMany(t, l, 3)
	for i := range int32(4 * minMaxFiles) { // evict l's file
		mustAppend(t, e.openAt(fmt.Sprint(testTopicDir+"/", i+1), i+1), batchSpec{})
	}
	disk.Add(vfstest.Rule{Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpOpen }, Err: syscall.EMFILE})
	if _, err := l.Append(batchSpec{}.input(t)); errcode.Of(err) != errcode.Overloaded {
		t.Errorf("append: %v", err)
	}
	if _, _, err := l.Read(0, ids.Offset(1), 100, true, nil); errcode.Of(err) != errcode.StorageFailed {
		t.Errorf("read: %v", err)
	}
	if err := l.Sync(); err == nil || errors.Is(err, ErrFailed) {
		t.Errorf("sync: %v", err)
	}
	disk.Clear()
	if err := l.Sync(); err != nil {
		t.Errorf("sync: %v", err)
	}
	wantBatches(t, mustReadAll(t, l, 0), want)
}

func TestOpenFilesFallsWhenLogsClose(t *testing.T) {
	metrics := NewMetrics(nil)
	e := newEnv(t, vfstest.NewMem(), withShared(func(s *Shared) { s.Files = NewFileCache(0, metrics) }))
	l := e.openAt(testTopicDir+"/0", 0)
	mustAppend(t, l, batchSpec{})
	want := func(files int) {
		t.Helper()
		var m dto.Metric
		if err := metrics.OpenFiles.Write(&m); err != nil || int(m.GetGauge().GetValue()) != files {
			t.Errorf("the gauge is %v, %v; want %d", m.GetGauge().GetValue(), err, files)
		}
	}
	want(1)
	if err := l.Close(true); err != nil {
		t.Fatal(err)
	}
	want(0)
}
