package log

import (
	"sync"

	"github.com/felixlog/felix/internal/vfs"
)

const (
	// reclaimWorkers is the number of deleted segments whose blocks are freed concurrently.
	reclaimWorkers = 8
	// maxUnlinkedFiles limits the deleted segments that are still open, because a shutdown must wait for them.
	maxUnlinkedFiles = 32
	// unlinkedFilesDivisor limits them further, to an eighth of the FileCache.
	unlinkedFilesDivisor = 8
)

// Reclaimer frees the disk space of the segments that retention deletes. A file system frees a file's blocks when its
// last name or descriptor is removed, which can take seconds, for example on ext4 with discard. Retention therefore
// keeps a segment open while it unlinks it, and the Reclaimer closes it in the background.
//
// The zero value is ready to use, and has no goroutines while it is idle. It is safe for concurrent use.
type Reclaimer struct {
	wg sync.WaitGroup

	mu      sync.Mutex
	queue   deque[unlinkedFile]
	workers int
	closed  bool
}

// Close waits until the queued files are closed. A file that is released later is closed by its last user.
func (r *Reclaimer) Close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.wg.Wait()
}

// enqueue queues f to be closed. It returns false if r is closed.
func (r *Reclaimer) enqueue(f unlinkedFile) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return false
	}
	r.queue.push(f)
	if r.workers < reclaimWorkers {
		r.workers++
		r.wg.Go(r.runWorker)
	}
	return true
}

// runWorker closes files until the queue is empty.
func (r *Reclaimer) runWorker() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.queue.len() > 0 {
		f := r.queue.pop()
		r.mu.Unlock()
		f.free()
		r.mu.Lock()
	}
	r.workers--
}

// deletion accounts for a segment from its removal from the log until its blocks are freed.
type deletion struct {
	shared *Shared
	bytes  int64
	held   *fileHandle // keeps the file open until end; nil if the unlink frees the blocks
}

// beginDeletion must be called before the handle of s is retired, and end after the attempt to unlink its file.
func (l *Log) beginDeletion(s *segment) *deletion {
	d := &deletion{shared: l.shared, bytes: s.size.Load()}
	d.shared.deletingBytes.Add(d.bytes)
	if d.shared.Reclaimer == nil {
		return d
	}
	// A deletion must not depend on a spare descriptor, so without one the caller waits for the unlink. This is also
	// the backpressure if the disk frees blocks more slowly than retention deletes segments.
	files := d.shared.Files
	if files.unlinked.Add(1) <= int64(min(maxUnlinkedFiles, files.limit/unlinkedFilesDivisor)) {
		if _, err := l.openFile(s); err == nil {
			// The handle is shared with readers, so that the last of them does not have to free the blocks either.
			d.held = &s.h
			s.h.deletion.Store(d)
			return d
		}
	}
	files.unlinked.Add(-1)
	return d
}

func (d *deletion) end() {
	if d.held != nil {
		d.shared.Files.release(d.held)
	} else {
		d.shared.deletingBytes.Add(-d.bytes)
	}
}

// unlinkedFile is the last descriptor of a deleted segment.
type unlinkedFile struct {
	vfs.File
	deletion *deletion
}

// Close passes the file to the Reclaimer.
func (f unlinkedFile) Close() error {
	if !f.deletion.shared.Reclaimer.enqueue(f) {
		f.free()
	}
	return nil
}

func (f unlinkedFile) free() {
	closeQuietly(f.File)
	f.deletion.shared.Files.unlinked.Add(-1)
	f.deletion.shared.deletingBytes.Add(-f.deletion.bytes)
}

// DeletingBytes returns the size of the segments that retention has removed from their logs, and whose disk space is
// not free yet.
func (s *Shared) DeletingBytes() int64 { return s.deletingBytes.Load() }
