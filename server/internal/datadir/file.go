package datadir

import (
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"

	"github.com/felixlog/felix/internal/vfs"
)

// WriteFile atomically replaces a file and syncs it and its directory, so that it survives a machine crash.
// The umask does not apply to perm.
func WriteFile(path string, data []byte, perm os.FileMode) error {
	if err := replace(path, data, perm, (*renameio.PendingFile).CloseAtomicallyReplace); err != nil {
		return err
	}
	return vfs.OS{}.SyncDir(filepath.Dir(path))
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
