package vfs

import (
	"errors"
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
