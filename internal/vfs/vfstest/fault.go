package vfstest

import (
	"os"
	"slices"
	"sync"

	"github.com/felixlog/felix/internal/vfs"
)

// Rule selects the calls that a Fault fails and the error they return.
type Rule struct {
	// Match selects the calls the rule applies to. Nil matches every call.
	Match func(Op) bool
	// Nth fails only the nth matching call since the rule was added, counting from 1. Zero fails all of them.
	Nth int64
	// Sticky makes every matching call after the Nth fail too.
	Sticky bool
	// Err is the injected error, such as syscall.EIO. It is wrapped in an *os.PathError.
	Err error
	// ShortWrite lets a failing write write the first half of its bytes before it fails.
	ShortWrite bool
	// Block, if not nil, delays the call until the channel is closed, instead of failing it.
	Block <-chan struct{}
}

// Fault is an FS wrapper that injects errors according to a list of rules. A failed call does not reach the inner FS,
// except for short writes and Close. If the inner FS is a Mem, a failed Sync or Datasync also discards the pending
// writes, as the kernel may.
type Fault struct {
	inner vfs.FS

	mu    sync.Mutex
	calls int64
	rules []*ruleState
	fired []Op
}

// ruleState is a Rule and its match count.
type ruleState struct {
	Rule
	matches int64
}

var _ vfs.FS = (*Fault)(nil)

// unsyncedDropper is implemented by Mem's files and volumes to simulate the data loss caused by a failed sync.
type unsyncedDropper interface{ dropUnsynced() }

// NewFault returns a Fault over inner with the given rules.
func NewFault(inner vfs.FS, rules ...Rule) *Fault {
	f := &Fault{inner: inner}
	for _, r := range rules {
		f.Add(r)
	}
	return f
}

// Add appends a rule. If several rules fail a call, the first takes precedence.
func (f *Fault) Add(r Rule) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rules = append(f.rules, &ruleState{Rule: r})
}

// Clear removes all rules.
func (f *Fault) Clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rules = nil
}

// Calls returns the number of calls so far, including failed ones. To fail each call in turn, run a test once without
// rules and then with Rule{Nth: n} for every n up to Calls.
func (f *Fault) Calls() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.calls
}

// Fired returns the calls that were failed or blocked, in order.
func (f *Fault) Fired() []Op {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.fired)
}

// matchRule counts op and returns the rule that fails it, or nil.
func (f *Fault) matchRule(op Op) *Rule {
	r := f.firstMatch(op)
	if r != nil && r.Block != nil {
		<-r.Block
		return nil
	}
	return r
}

func (f *Fault) firstMatch(op Op) *Rule {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls++
	var failing *Rule
	for _, r := range f.rules {
		if r.Match != nil && !r.Match(op) {
			continue
		}
		r.matches++
		if failing == nil && (r.Nth == 0 || r.matches == r.Nth || r.Sticky && r.matches > r.Nth) {
			failing = &r.Rule
		}
	}
	if failing != nil {
		f.fired = append(f.fired, op)
	}
	return failing
}

// injectedError counts op and returns the error to inject, or nil.
func (f *Fault) injectedError(op Op) error {
	r := f.matchRule(op)
	if r == nil {
		return nil
	}
	return r.wrap(op)
}

func (r *Rule) wrap(op Op) error {
	return &os.PathError{Op: op.Kind.String(), Path: op.Path, Err: r.Err}
}

// OpenFile implements FS.
func (f *Fault) OpenFile(name string, flag int, perm os.FileMode) (vfs.File, error) {
	if err := f.injectedError(Op{Kind: OpOpen, Path: name}); err != nil {
		return nil, err
	}
	inner, err := f.inner.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return &faultFile{fs: f, inner: inner, name: name}, nil
}

// Remove implements FS.
func (f *Fault) Remove(name string) error {
	if err := f.injectedError(Op{Kind: OpRemove, Path: name}); err != nil {
		return err
	}
	return f.inner.Remove(name)
}

// RemoveAll implements FS.
func (f *Fault) RemoveAll(name string) error {
	if err := f.injectedError(Op{Kind: OpRemoveAll, Path: name}); err != nil {
		return err
	}
	return f.inner.RemoveAll(name)
}

// Rename implements FS.
func (f *Fault) Rename(oldName, newName string) error {
	if err := f.injectedError(Op{Kind: OpRename, Path: oldName, NewPath: newName}); err != nil {
		return err
	}
	return f.inner.Rename(oldName, newName)
}

// MkdirAll implements FS.
func (f *Fault) MkdirAll(name string, perm os.FileMode) error {
	if err := f.injectedError(Op{Kind: OpMkdirAll, Path: name}); err != nil {
		return err
	}
	return f.inner.MkdirAll(name, perm)
}

// ReadDir implements FS.
func (f *Fault) ReadDir(name string) ([]vfs.DirEntry, error) {
	if err := f.injectedError(Op{Kind: OpReadDir, Path: name}); err != nil {
		return nil, err
	}
	return f.inner.ReadDir(name)
}

// Stat implements FS.
func (f *Fault) Stat(name string) (vfs.Info, error) {
	if err := f.injectedError(Op{Kind: OpStat, Path: name}); err != nil {
		return vfs.Info{}, err
	}
	return f.inner.Stat(name)
}

// SyncDir implements FS.
func (f *Fault) SyncDir(name string) error {
	if err := f.injectedError(Op{Kind: OpSyncDir, Path: name}); err != nil {
		return err
	}
	return f.inner.SyncDir(name)
}

// faultFile is a File opened through a Fault.
type faultFile struct {
	fs    *Fault
	inner vfs.File
	name  string
}

// ReadAt implements io.ReaderAt.
func (f *faultFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.fs.injectedError(Op{Kind: OpRead, Path: f.name, Off: off, Len: int64(len(p))}); err != nil {
		return 0, err
	}
	return f.inner.ReadAt(p, off)
}

// WriteAt implements io.WriterAt.
func (f *faultFile) WriteAt(p []byte, off int64) (int, error) {
	op := Op{Kind: OpWrite, Path: f.name, Off: off, Len: int64(len(p))}
	r := f.fs.matchRule(op)
	if r == nil {
		return f.inner.WriteAt(p, off)
	}
	n := 0
	if r.ShortWrite {
		var err error
		if n, err = f.inner.WriteAt(p[:len(p)/2], off); err != nil {
			return n, err
		}
	}
	return n, r.wrap(op)
}

// Close implements io.Closer.
func (f *faultFile) Close() error {
	err := f.fs.injectedError(Op{Kind: OpClose, Path: f.name})
	if closeErr := f.inner.Close(); err == nil {
		err = closeErr
	}
	return err
}

// Size implements File.
func (f *faultFile) Size() (int64, error) {
	if err := f.fs.injectedError(Op{Kind: OpSize, Path: f.name}); err != nil {
		return 0, err
	}
	return f.inner.Size()
}

// Truncate implements File.
func (f *faultFile) Truncate(size int64) error {
	if err := f.fs.injectedError(Op{Kind: OpTruncate, Path: f.name, Off: size}); err != nil {
		return err
	}
	return f.inner.Truncate(size)
}

// Sync implements File.
func (f *faultFile) Sync() error {
	if err := f.failSync(OpSync); err != nil {
		return err
	}
	return f.inner.Sync()
}

// Datasync implements File.
func (f *faultFile) Datasync() error {
	if err := f.failSync(OpDatasync); err != nil {
		return err
	}
	return f.inner.Datasync()
}

// failSync returns the error injected for a sync, or nil. After an error the file loses its unsynced writes, if the
// underlying file system can simulate that.
func (f *faultFile) failSync(kind OpKind) error {
	err := f.fs.injectedError(Op{Kind: kind, Path: f.name})
	if err != nil {
		if l, ok := f.inner.(unsyncedDropper); ok {
			l.dropUnsynced()
		}
	}
	return err
}

// Preallocate implements File.
func (f *faultFile) Preallocate(off, n int64) error {
	if err := f.fs.injectedError(Op{Kind: OpPreallocate, Path: f.name, Off: off, Len: n}); err != nil {
		return err
	}
	return f.inner.Preallocate(off, n)
}

// PageCache implements File. It returns nil, so that every read can fail.
func (*faultFile) PageCache() vfs.PageCache { return nil }
