package vfs

import (
	"os"
	"sync/atomic"
)

// Watchdog is a file system wrapper that detects a hung disk. It counts the calls that modify or sync files, and does
// no I/O of its own.
type Watchdog struct {
	VolumeFS
	// A call is counted in the generation that was current when it began.
	generation atomic.Uint32
	inFlight   [2]atomic.Int64
}

// NewWatchdog wraps inner.
func NewWatchdog(inner VolumeFS) *Watchdog { return &Watchdog{VolumeFS: inner} }

// Stalled reports whether a call has been running ever since Stalled last returned false. One goroutine should call it
// periodically.
func (w *Watchdog) Stalled() bool {
	if w.inFlight[(w.generation.Load()+1)%2].Load() > 0 {
		return true
	}
	w.generation.Add(1)
	return false
}

// begin counts a call and returns the counter to decrement when it ends.
func (w *Watchdog) begin() *atomic.Int64 {
	n := &w.inFlight[w.generation.Load()%2]
	n.Add(1)
	return n
}

// OpenFile implements FS.
func (w *Watchdog) OpenFile(name string, flag int, perm os.FileMode) (File, error) {
	defer w.begin().Add(-1)
	f, err := w.VolumeFS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return &watchedFile{f, w}, nil
}

// MkdirAll implements FS.
func (w *Watchdog) MkdirAll(name string, perm os.FileMode) error {
	defer w.begin().Add(-1)
	return w.VolumeFS.MkdirAll(name, perm)
}

// SyncDir implements FS.
func (w *Watchdog) SyncDir(name string) error {
	defer w.begin().Add(-1)
	return w.VolumeFS.SyncDir(name)
}

// OpenVolume implements VolumeFS.
func (w *Watchdog) OpenVolume(dir string) (Volume, error) {
	v, err := w.VolumeFS.OpenVolume(dir)
	if err != nil {
		return nil, err
	}
	return &watchedVolume{v, w}, nil
}

type watchedFile struct {
	File
	w *Watchdog
}

func (f *watchedFile) WriteAt(p []byte, off int64) (int, error) {
	defer f.w.begin().Add(-1)
	return f.File.WriteAt(p, off)
}

func (f *watchedFile) Preallocate(off, n int64) error {
	defer f.w.begin().Add(-1)
	return f.File.Preallocate(off, n)
}

func (f *watchedFile) Sync() error {
	defer f.w.begin().Add(-1)
	return f.File.Sync()
}

func (f *watchedFile) Datasync() error {
	defer f.w.begin().Add(-1)
	return f.File.Datasync()
}

type watchedVolume struct {
	Volume
	w *Watchdog
}

func (v *watchedVolume) Sync() error {
	defer v.w.begin().Add(-1)
	return v.Volume.Sync()
}
