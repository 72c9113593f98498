package vfstest

import (
	"io"
	"os"
	"sync/atomic"
	"syscall"

	"github.com/felixlog/felix/internal/vfs"
)

// memNode is a file or a directory. Everything is guarded by Mem.mu.
type memNode struct {
	dir bool

	// Directories only: the visible entries and the durable entries.
	entries       map[string]*memNode
	syncedEntries map[string]*memNode

	// Files only: the visible contents, the durable contents, and the changes since the last sync.
	data    []byte
	synced  []byte
	pending []dataOp

	// Files only: failed write-backs, as Linux counts them. unseen means that no sync has reported the last one.
	openFiles, writeBackErrors int
	unseen                     bool
}

// dataOp is an unsynced change to a file: a write of bytes at off, or a truncation to off if bytes is nil. The bytes
// are immutable, so copies of the file system share them.
type dataOp struct {
	bytes []byte
	off   int64
}

func newMemDir() *memNode {
	return &memNode{dir: true, entries: map[string]*memNode{}, syncedEntries: map[string]*memNode{}}
}

func (n *memNode) truncate(size int64) {
	n.data = resized(n.data, size)
	n.pending = append(n.pending, dataOp{off: size})
}

func (n *memNode) write(p []byte, off int64) {
	own := append(make([]byte, 0, len(p)), p...)
	n.data = overwrite(n.data, own, off)
	n.pending = append(n.pending, dataOp{bytes: own, off: off})
}

// sync makes the content durable.
func (n *memNode) sync() {
	for _, op := range n.pending {
		if op.bytes == nil {
			n.synced = resized(n.synced, op.off)
		} else {
			n.synced = overwrite(n.synced, op.bytes, op.off)
		}
	}
	n.pending = nil
}

// dropPendingWrites simulates a failed fsync: unsynced writes stay readable but never become durable. The file size
// is metadata and can still be synced.
func (n *memNode) dropPendingWrites() {
	n.pending = []dataOp{{off: int64(len(n.data))}}
}

// resized returns b truncated or zero-extended to size.
func resized(b []byte, size int64) []byte {
	if size <= int64(len(b)) {
		return b[:size]
	}
	return append(b, make([]byte, size-int64(len(b)))...)
}

// overwrite returns b with p at off, extended as needed.
func overwrite(b, p []byte, off int64) []byte {
	if end := off + int64(len(p)); end > int64(len(b)) {
		b = resized(b, end)
	}
	copy(b[off:], p)
	return b
}

// memFile is an open file in a Mem.
type memFile struct {
	fs                 *Mem
	node               *memNode
	name               string
	readable, writable bool
	closed             atomic.Bool
	seenErrors         int // the value of node.writeBackErrors that f has reported; guarded by Mem.mu
}

// check returns an error if f is closed or its access mode does not allow the operation.
func (f *memFile) check(allowed bool) error {
	if f.closed.Load() {
		return os.ErrClosed
	}
	if !allowed {
		return syscall.EBADF
	}
	return nil
}

func (f *memFile) wrap(op string, err error) error {
	if err == nil {
		return nil
	}
	return &os.PathError{Op: op, Path: f.name, Err: err}
}

// ReadAt implements io.ReaderAt.
func (f *memFile) ReadAt(p []byte, off int64) (int, error) {
	err := f.check(f.readable)
	if err == nil && off < 0 {
		err = syscall.EINVAL
	}
	if err != nil {
		return 0, f.wrap("read", err)
	}
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if len(p) == 0 {
		return 0, nil
	}
	if off >= int64(len(f.node.data)) {
		return 0, io.EOF
	}
	n := copy(p, f.node.data[off:])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// WriteAt implements io.WriterAt.
func (f *memFile) WriteAt(p []byte, off int64) (int, error) {
	err := f.check(f.writable)
	if err == nil && off < 0 {
		err = syscall.EINVAL
	}
	if err != nil {
		return 0, f.wrap("write", err)
	}
	if len(p) == 0 {
		return 0, nil
	}
	f.fs.mu.Lock()
	f.node.write(p, off)
	f.fs.mu.Unlock()
	f.fs.runHook(Op{Kind: OpWrite, Path: f.name, Off: off, Len: int64(len(p))}, nil)
	return len(p), nil
}

// Close implements io.Closer.
func (f *memFile) Close() error {
	if f.closed.Swap(true) {
		return f.wrap("close", os.ErrClosed)
	}
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if f.node.openFiles--; f.node.openFiles == 0 {
		f.node.unseen = false // the kernel may evict the inode, and its error with it
	}
	return nil
}

// Size implements File.
func (f *memFile) Size() (int64, error) {
	if err := f.check(true); err != nil {
		return 0, f.wrap("stat", err)
	}
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	return int64(len(f.node.data)), nil
}

// Truncate implements File.
func (f *memFile) Truncate(size int64) error {
	err := f.check(f.writable)
	if err == nil && size < 0 {
		err = syscall.EINVAL
	}
	if err == nil {
		f.fs.mu.Lock()
		f.node.truncate(size)
		f.fs.mu.Unlock()
	}
	f.fs.runHook(Op{Kind: OpTruncate, Path: f.name, Off: size}, err)
	return f.wrap("truncate", err)
}

// Sync implements File.
func (f *memFile) Sync() error { return f.sync(OpSync, "fsync") }

// Datasync implements File. It is equivalent to Sync.
func (f *memFile) Datasync() error { return f.sync(OpDatasync, "fdatasync") }

func (f *memFile) sync(kind OpKind, name string) error {
	err := f.check(true)
	if err == nil {
		f.fs.mu.Lock()
		f.node.sync()
		if f.seenErrors != f.node.writeBackErrors {
			f.seenErrors, f.node.unseen, err = f.node.writeBackErrors, false, syscall.EIO
		}
		f.fs.mu.Unlock()
	}
	f.fs.runHook(Op{Kind: kind, Path: f.name}, err)
	return f.wrap(name, err)
}

// Preallocate implements File. It only checks that f is writable.
func (f *memFile) Preallocate(int64, int64) error {
	return f.wrap("fallocate", f.check(f.writable))
}

// dropUnsynced implements unsyncedDropper.
func (f *memFile) dropUnsynced() {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	f.node.dropPendingWrites()
}

// PageCache implements File. It returns nil.
func (*memFile) PageCache() vfs.PageCache { return nil }
