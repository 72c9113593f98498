package vfs

import (
	"errors"
	"fmt"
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

// ExplainUnsupported adds a remedy to err if it means that the file system lacks an operation that Felix needs.
func ExplainUnsupported(err error, operation string) error {
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.ENOLCK) {
		return fmt.Errorf("%w: this file system cannot %s, as is common for network and shared folders: "+
			"use a local disk or a named volume", err, operation)
	}
	return err
}
