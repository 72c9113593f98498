package log

import (
	"hash/crc32"
	"os"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
)

const (
	// DefaultMaxFiles is the default limit on open segment files.
	DefaultMaxFiles = 16384
	// minMaxFiles is the smallest allowed limit. A smaller cache would thrash.
	minMaxFiles = 16
	// overflowFactor is the ratio of the hard limit on open files to the soft limit. Files in use cannot be evicted,
	// so the soft limit can be exceeded.
	overflowFactor = 2
	// evictionSteps is the maximum number of handles examined for one eviction.
	evictionSteps = 64
)

// errTooManyFiles is returned when the hard limit is reached and no file can be evicted.
var errTooManyFiles = errcode.New(errcode.Overloaded, "log: too many segment files are in use")

// FileCache limits the number of open segment files on a node. It closes idle files using CLOCK eviction and reopens
// them on demand. It is safe for concurrent use.
type FileCache struct {
	limit   int
	metrics *Metrics
	// onPressure, if set, is called without mu held when no file can be evicted. It triggers a sync, which unpins
	// files.
	onPressure func()

	openMu [64]sync.Mutex // striped locks that prevent concurrent opens of one handle

	open    atomic.Int64 // handles that have a file
	pinned  atomic.Int64 // handles that stay open until their bytes are synced
	regions atomic.Int64 // unreleased Regions, each of which keeps a handle open
	// unlinked counts the deleted segments that a Reclaimer has yet to close. They count toward the limit.
	unlinked atomic.Int64

	mu   sync.Mutex
	ring []*fileHandle // open handles, swept by the CLOCK hand
	hand int
}

// NewFileCache returns a cache of at most maxFiles open files. Zero selects DefaultMaxFiles.
// metrics may be nil.
func NewFileCache(maxFiles int, metrics *Metrics) *FileCache {
	if maxFiles <= 0 {
		maxFiles = DefaultMaxFiles
	}
	if metrics == nil {
		metrics = NewMetrics(nil)
	}
	return &FileCache{limit: max(maxFiles, minMaxFiles), metrics: metrics}
}

// fileHandle is a reference-counted segment file that the FileCache opens and closes on demand. The zero value is
// closed.
//
// References can be acquired only while refs >= refsIdle, so the goroutine that swaps refsIdle for refsClosing has
// exclusive access.
type fileHandle struct {
	refs    atomic.Int32 // refsClosing, refsClosed, refsIdle, or refsIdle + the number of users
	used    atomic.Bool  // CLOCK reference bit
	retired atomic.Bool  // close permanently once idle
	file    vfs.File     // valid while refs >= refsIdle
	// deletion is set if closing the file may free its blocks.
	deletion atomic.Pointer[deletion]
}

const (
	refsClosing = -1
	refsClosed  = 0
	refsIdle    = 1
)

// acquire returns the segment's file, opening it if necessary. On success the caller must call release.
func (c *FileCache) acquire(h *fileHandle, fs vfs.FS, dir string, base ids.Offset) (vfs.File, error) {
	if h.tryAcquire() {
		return h.file, nil
	}
	name := offsetName(dir, base, segmentSuffix)
	m := &c.openMu[crc32.ChecksumIEEE([]byte(name))%uint32(len(c.openMu))]
	m.Lock()
	if h.tryAcquire() { // another goroutine opened it
		m.Unlock()
		return h.file, nil
	}
	if h.retired.Load() {
		m.Unlock()
		return nil, ErrClosed
	}
	if err := c.ensureCapacity(); err != nil {
		m.Unlock()
		return nil, err
	}
	f, err := fs.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		m.Unlock()
		return nil, err
	}
	h.file = f
	h.refs.Store(refsIdle + 1)
	m.Unlock()
	c.metrics.FileOpens.Inc()
	c.insert(h)
	return f, nil
}

// adopt installs a newly created file in a closed handle and acquires a reference to it.
func (c *FileCache) adopt(h *fileHandle, f vfs.File) {
	h.file = f
	h.refs.Store(refsIdle + 1)
	c.insert(h)
}

// pin keeps h open until unpin is called. It returns false if h is closed or half of the cache is already pinned.
func (c *FileCache) pin(h *fileHandle) bool {
	if c.pinned.Add(1) > int64(c.limit/2) || !h.tryAcquire() {
		c.pinned.Add(-1)
		return false
	}
	return true
}

// unpin undoes pin.
func (c *FileCache) unpin(h *fileHandle) {
	c.pinned.Add(-1)
	c.release(h)
}

// release drops a reference obtained from acquire or adopt.
func (c *FileCache) release(h *fileHandle) {
	if h.refs.Add(-1) == refsIdle && h.retired.Load() {
		c.closeIdle(h)
	}
}

// retire closes h permanently once its last reference is released.
func (c *FileCache) retire(h *fileHandle) {
	h.retired.Store(true)
	c.closeIdle(h)
}

func (h *fileHandle) tryAcquire() bool {
	for {
		r := h.refs.Load()
		if r == refsClosing {
			runtime.Gosched() // detachIfIdle is about to finish
			continue
		}
		if r == refsClosed {
			return false
		}
		if h.refs.CompareAndSwap(r, r+1) {
			if !h.used.Load() {
				h.used.Store(true)
			}
			return true
		}
	}
}

// detachIfIdle marks an idle handle closed and returns its file for the caller to close. It returns nil if h is in
// use or already closed. The refsClosing state keeps acquire from overwriting h.file meanwhile.
func (h *fileHandle) detachIfIdle() vfs.File {
	if !h.refs.CompareAndSwap(refsIdle, refsClosing) {
		return nil
	}
	f := h.file
	h.file = nil
	h.refs.Store(refsClosed)
	if d := h.deletion.Swap(nil); d != nil {
		return unlinkedFile{f, d}
	}
	return f
}

// closeIdle closes h's file unless it is in use.
func (c *FileCache) closeIdle(h *fileHandle) {
	if f := h.detachIfIdle(); f != nil {
		c.closeDetached(f)
	}
}

// closeDetached closes a file that detachIfIdle has returned. Its handle may stay in the ring until an eviction finds
// it, so the length of the ring is not the number of open files.
func (c *FileCache) closeDetached(f vfs.File) {
	closeQuietly(f)
	c.open.Add(-1)
	c.metrics.OpenFiles.Dec()
}

// closeQuietly closes f and ignores the error. Write errors are detected by sync.
func closeQuietly(f vfs.File) {
	_ = f.Close()
}

// ensureCapacity evicts files until another can be opened within the hard limit. If it cannot, it calls onPressure
// and returns errTooManyFiles.
func (c *FileCache) ensureCapacity() error {
	c.mu.Lock()
	full := len(c.ring) >= c.limit*overflowFactor
	c.mu.Unlock()
	if !full || c.shrink(c.limit*overflowFactor-1) {
		return nil
	}
	if c.onPressure != nil {
		c.onPressure()
	}
	return errTooManyFiles
}

// insert adds an open handle to the cache and evicts idle files that exceed the limit.
func (c *FileCache) insert(h *fileHandle) {
	c.open.Add(1)
	c.metrics.OpenFiles.Inc()
	c.mu.Lock()
	c.ring = append(c.ring, h)
	c.mu.Unlock()
	if !c.shrink(c.limit-int(c.unlinked.Load())) && c.onPressure != nil {
		c.onPressure()
	}
}

// shrink closes idle files until at most n are open, and reports whether it succeeded.
func (c *FileCache) shrink(n int) bool {
	c.mu.Lock()
	var victims []vfs.File
	for len(c.ring) > n {
		v, ok := c.evictOneLocked()
		if !ok {
			break
		}
		if v != nil {
			victims = append(victims, v)
		}
	}
	done := len(c.ring) <= n
	c.mu.Unlock()
	for _, f := range victims {
		c.closeDetached(f)
	}
	return done
}

// evictOneLocked removes one closed or idle handle from the cache and returns its file, if any, for the caller to
// close. It returns false if it finds none within evictionSteps.
func (c *FileCache) evictOneLocked() (vfs.File, bool) {
	for range min(2*len(c.ring), evictionSteps) {
		if c.hand >= len(c.ring) {
			c.hand = 0
		}
		h := c.ring[c.hand]
		switch {
		case h.refs.Load() == refsClosed:
			c.removeAtLocked(c.hand)
			return nil, true
		case h.used.Load():
			h.used.Store(false)
			c.hand++
		default:
			if f := h.detachIfIdle(); f != nil {
				c.removeAtLocked(c.hand)
				return f, true
			}
			c.hand++
		}
	}
	return nil, false
}

func (c *FileCache) removeAtLocked(i int) {
	last := len(c.ring) - 1
	c.ring[i] = c.ring[last]
	c.ring[last] = nil
	c.ring = c.ring[:last]
}

// Open returns the number of open files.
func (c *FileCache) Open() int { return int(c.open.Load()) }
