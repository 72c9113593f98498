package vfs

import (
	"errors"
	"os"
	"path/filepath"
)

// MkdirAllSync is like os.MkdirAll, but makes the new directories private and durable.
func MkdirAllSync(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(dir)
	if err := MkdirAllSync(parent); err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(dir, 0o700), OS{}.SyncDir(parent))
}
