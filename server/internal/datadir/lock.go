package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/fileerr"
	"github.com/felixlog/felix/internal/vfs"
)

// lockName is the name of the advisory lock file in the data directory.
const lockName = "LOCK"

// Lock is an advisory lock on a data directory. The kernel releases it when the process exits, so a leftover lock
// file is harmless. The process ID in the file is only for error messages.
type Lock struct{ file *os.File }

// Acquire creates dir if necessary and locks it exclusively. It fails immediately if dir is already locked.
func Acquire(dir string) (*Lock, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, accessError(dir, err)
	}
	path := filepath.Join(dir, lockName)
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, accessError(dir, err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		holder := describeHolder(f)
		err = errors.Join(err, f.Close())
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("data directory %s is in use by another process%s: stop it, or choose another "+
				"--data-dir", dir, holder)
		}
		return nil, lockError(path, err)
	}
	pid := strconv.Itoa(os.Getpid()) + "\n"
	if err := errors.Join(f.Truncate(0), writeAt(f, pid)); err != nil && !vfs.IsDiskFull(err) {
		return nil, errors.Join(fmt.Errorf("write %s: %w", path, err), f.Close())
	}
	return &Lock{file: f}, nil
}

// accessError wraps a failure to use dir.
func accessError(dir string, err error) error {
	return fileerr.InDir(dir, fmt.Errorf("data directory: %w", err))
}

func lockError(path string, err error) error {
	return fmt.Errorf("lock %s: %w", path, vfs.ExplainUnsupported(err, "lock files"))
}

// writeAt writes text at the start of f.
func writeAt(f *os.File, text string) error {
	_, err := f.WriteAt([]byte(text), 0)
	return err
}

// describeHolder returns " (process N)" for the process ID in the lock file, or "" if there is none.
func describeHolder(f *os.File) string {
	b := make([]byte, 32)
	n, err := f.ReadAt(b, 0)
	if n == 0 && err != nil {
		return ""
	}
	return " (process " + strings.TrimSpace(string(b[:n])) + ")"
}

// Release unlocks the directory. It keeps the file, because deleting it could let two processes lock different files
// with the same name.
func (l *Lock) Release() error { return l.file.Close() }

// AcquireShared takes a shared lock on an existing data directory. It fails if a node is running, and keeps one from
// starting. It writes nothing, so a directory without a lock file stays unlocked.
func AcquireShared(dir string) (release func(), err error) {
	info, err := os.Stat(dir)
	if err != nil {
		return nil, accessError(dir, err)
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("data directory: %s is a file", dir)
	}
	if _, err := os.Stat(filepath.Join(dir, lockName)); errors.Is(err, os.ErrPermission) {
		return nil, accessError(dir, err) // isDataDir would find nothing
	}
	if !isDataDir(dir) {
		return nil, fmt.Errorf("%s is not a Felix data directory: it has no %s, meta/node.json or shards/", dir, lockName)
	}
	f, err := os.Open(filepath.Join(dir, lockName))
	if errors.Is(err, os.ErrNotExist) {
		return func() {}, nil
	}
	if err != nil {
		return nil, accessError(dir, err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); err != nil {
		holder := describeHolder(f)
		err = errors.Join(err, f.Close())
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("data directory %s is in use%s: stop the node first", dir, holder)
		}
		return nil, lockError(filepath.Join(dir, lockName), err)
	}
	return func() { _ = f.Close() }, nil
}

// AcquireExisting is like Acquire, for tools that modify a stopped node's files. dir must be a data directory that
// belongs to the current user, or the node could not read the files that the tool creates.
func AcquireExisting(dir string) (*Lock, error) {
	release, err := AcquireShared(dir)
	if err != nil {
		return nil, err
	}
	release()
	var st unix.Stat_t
	if unix.Stat(filepath.Join(dir, lockName), &st) == nil && int(st.Uid) != os.Geteuid() {
		return nil, fmt.Errorf("data directory %s belongs to user %d: run this command as that user", dir, st.Uid)
	}
	return Acquire(dir)
}

// isDataDir reports whether dir contains Felix data, so that a wrong path is not reported as clean. The lock file
// alone counts, because a node killed during its first startup may leave nothing else.
func isDataDir(dir string) bool {
	for _, name := range []string{lockName, filepath.Join("meta", "node.json"), "shards"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return true
		}
	}
	return false
}

// WithLock calls f while it holds an exclusive lock on dir, which several processes share. It waits for the lock until
// ctx is done.
func WithLock(ctx context.Context, dir string, f func() error) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer func() { _ = d.Close() }()
	for {
		err := unix.Flock(int(d.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil {
			return f()
		}
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return lockError(dir, err)
		}
		if await.Sleep(ctx, 10*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
}
