package vfs

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

const openDirect = 0

// fsync uses F_FULLFSYNC, because a plain fsync on macOS leaves the data in the drive's cache.
func fsync(fd int) error {
	_, err := unix.FcntlInt(uintptr(fd), unix.F_FULLFSYNC, 0)
	// Some volumes, such as SMB shares, lack it. Any other error must be returned, because a second sync could succeed
	// although the data was lost.
	if errors.Is(err, errors.ErrUnsupported) {
		return unix.Fsync(fd)
	}
	return err
}

func fdatasync(fd int) error { return fsync(fd) }

func preallocate(int, int64, int64) error { return nil }

// PageCache implements File. It returns nil, because macOS has no non-blocking file read.
func (*osFile) PageCache() PageCache { return nil }

// blockBytes returns the unit of the block counts.
func blockBytes(st *syscall.Statfs_t) uint64 { return uint64(st.Bsize) }
