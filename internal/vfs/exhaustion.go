package vfs

import (
	"errors"
	"math"
	"os"
	"syscall"
)

// IsDiskFull reports whether err means that a volume or quota has no free blocks or inodes.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// IsOutOfDescriptors reports whether err means that no file descriptor was available. If SyncDir returns such an
// error, it did not reach fsync and can be retried safely.
func IsOutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// IsExhausted reports whether err was caused by a lack of disk space, inodes or file descriptors.
func IsExhausted(err error) bool { return IsDiskFull(err) || IsOutOfDescriptors(err) }

// Space describes the capacity of a volume.
type Space struct {
	TotalBytes int64
	// FreeBytes excludes blocks that only the superuser may use.
	FreeBytes int64
	// FreeInodes is math.MaxInt64 if the file system has no inode limit.
	FreeInodes int64
}

// VolumeSpace returns the capacity of the operating system volume that contains dir.
func VolumeSpace(dir string) (Space, error) {
	var st syscall.Statfs_t
	if err := retryOnEINTR(func() error { return syscall.Statfs(dir, &st) }); err != nil {
		return Space{}, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	block := uint64(st.Bsize)
	s := Space{TotalBytes: int64(st.Blocks * block), FreeBytes: int64(st.Bavail * block), FreeInodes: math.MaxInt64}
	if st.Files > 0 {
		s.FreeInodes = int64(min(st.Ffree, math.MaxInt64))
	}
	return s, nil
}
