//go:build unix

package vfs

import (
	"math"
	"os"
	"syscall"
)

// VolumeSpace returns the capacity of the operating system volume that contains dir.
func VolumeSpace(dir string) (Space, error) {
	var st syscall.Statfs_t
	if err := retryOnEINTR(func() error { return syscall.Statfs(dir, &st) }); err != nil {
		return Space{}, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return spaceOf(&st), nil
}

func spaceOf(st *syscall.Statfs_t) Space {
	block := blockBytes(st)
	s := Space{TotalBytes: int64(st.Blocks * block), FreeBytes: int64(st.Bavail * block), FreeInodes: math.MaxInt64}
	if st.Files > 0 {
		s.FreeInodes = int64(min(st.Ffree, math.MaxInt64))
	}
	return s
}
