package datadir

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Origin returns a value that survives renaming or remounting the data directory, but not copying its files. It returns
// "" if the file system cannot provide one.
func Origin(dataDir string) string {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, filepath.Dir(identityPath(dataDir)), 0, unix.STATX_INO|unix.STATX_BTIME, &st) != nil {
		return ""
	}
	// Inode numbers are reused, so include the creation time.
	return fmt.Sprintf("%d@%d.%d", st.Ino, st.Btime.Sec, st.Btime.Nsec)
}
