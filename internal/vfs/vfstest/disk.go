package vfstest

import (
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/felixlog/felix/internal/vfs"
)

// Disk is a directory of the operating system that behaves like a small or slow volume. It counts the sizes of all
// files in the directory, but limits only the writes that go through it. It is safe for concurrent use.
type Disk struct {
	vfs.OS
	dir       string
	syncDelay atomic.Int64

	mu       sync.Mutex
	capacity int64
	used     int64            // as last measured, plus the growth since then
	reserved map[string]int64 // the preallocated size of each file
}

var _ vfs.Disk = (*Disk)(nil)

// NewDisk returns a Disk of capacity bytes for dir.
func NewDisk(dir string, capacity int64) *Disk {
	return &Disk{dir: dir, capacity: capacity, reserved: map[string]int64{}}
}

// Resize changes the capacity.
func (d *Disk) Resize(capacity int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.capacity = capacity
}

// SetSyncDelay makes each sync of a file take that long.
func (d *Disk) SetSyncDelay(delay time.Duration) { d.syncDelay.Store(int64(delay)) }

// Space implements vfs.Disk.
func (d *Disk) Space(string) (vfs.Space, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.measureLocked()
	return vfs.Space{TotalBytes: d.capacity, FreeBytes: max(0, d.capacity-d.used), FreeInodes: math.MaxInt64}, nil
}

func (d *Disk) measureLocked() {
	d.used = 0
	_ = filepath.Walk(d.dir, func(name string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() { // a file may vanish during the walk
			d.used += max(info.Size(), d.reserved[name])
		}
		return nil
	})
}

// OpenVolume implements vfs.VolumeFS. A sync of the real volume would bypass the delay.
func (d *Disk) OpenVolume(string) (vfs.Volume, error) { return nil, vfs.ErrNoSyncfs }

// OpenFile implements vfs.FS.
func (d *Disk) OpenFile(name string, flag int, perm os.FileMode) (vfs.File, error) {
	f, err := d.OS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return &diskFile{File: f, disk: d, name: name}, nil
}

type diskFile struct {
	vfs.File
	disk *Disk
	name string
}

// grow charges the disk for extending the file to end bytes.
func (f *diskFile) grow(end int64, reserve bool) error {
	size, err := f.Size()
	if err != nil || end <= size {
		return err
	}
	d := f.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.used+end-size > d.capacity {
		d.measureLocked() // files may have been removed
	}
	if d.used+end-size > d.capacity {
		return &os.PathError{Op: "write", Path: f.name, Err: syscall.ENOSPC}
	}
	d.used += end - size
	if reserve {
		d.reserved[f.name] = end
	}
	return nil
}

// WriteAt implements vfs.File.
func (f *diskFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.grow(off+int64(len(p)), false); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, off)
}

// Preallocate implements vfs.File.
func (f *diskFile) Preallocate(off, n int64) error { return f.grow(off+n, true) }

// Sync implements vfs.File.
func (f *diskFile) Sync() error {
	time.Sleep(time.Duration(f.disk.syncDelay.Load())) //nolint:forbidigo // a sync cannot be cancelled
	return f.File.Sync()
}

// Datasync implements vfs.File.
func (f *diskFile) Datasync() error {
	time.Sleep(time.Duration(f.disk.syncDelay.Load())) //nolint:forbidigo // a sync cannot be cancelled
	return f.File.Datasync()
}
