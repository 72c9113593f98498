package datadir

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"
)

// WriteFile atomically replaces a file and syncs it and its directory, so that it survives a machine crash.
// The umask does not apply to perm.
func WriteFile(path string, data []byte, perm os.FileMode) error {
	if err := replace(path, data, perm, (*renameio.PendingFile).CloseAtomicallyReplace); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// WriteFileNoSync is like WriteFile without the fsyncs. It is for files that every startup rewrites.
func WriteFileNoSync(path string, data []byte, perm os.FileMode) error {
	return replace(path, data, perm, func(f *renameio.PendingFile) error { return os.Rename(f.Name(), path) })
}

// replace writes data to a temporary file next to path and calls commit to rename it.
func replace(path string, data []byte, perm os.FileMode, commit func(*renameio.PendingFile) error) error {
	f, err := renameio.NewPendingFile(path, renameio.WithTempDir(filepath.Dir(path)), renameio.WithStaticPermissions(perm))
	if err != nil {
		return err
	}
	defer func() { _ = f.Cleanup() }()
	if _, err := f.Write(data); err != nil {
		return err
	}
	return commit(f)
}

// HasEntries reports whether dir exists and is not empty.
func HasEntries(dir string) (bool, error) {
	d, err := os.Open(dir)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	names, err := d.Readdirnames(1)
	if errors.Is(err, io.EOF) {
		err = nil // the directory is empty
	}
	return len(names) > 0, errors.Join(err, d.Close())
}
