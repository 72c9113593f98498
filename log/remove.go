package log

import (
	"errors"
	"strings"

	"github.com/felixlog/felix/internal/vfs"
)

// removedSuffix is appended to the name of a directory that is being removed.
const removedSuffix = ".removed"

// RemoveDir removes a log or topic directory. It renames the directory first, so that a crash cannot leave a partly
// deleted log under its original name. Use IsRemoved to find such leftovers at startup.
func RemoveDir(fsys vfs.FS, dir string) error {
	gone := dir + removedSuffix
	if err := fsys.Rename(dir, gone); err != nil {
		// dir is missing, an earlier leftover is in the way, or the disk is failing. Remove both in place.
		return errors.Join(fsys.RemoveAll(gone), fsys.RemoveAll(dir))
	}
	return fsys.RemoveAll(gone)
}

// IsRemoved reports whether name is a directory left by an interrupted RemoveDir.
func IsRemoved(name string) bool { return strings.HasSuffix(name, removedSuffix) }
