package vfs

import "golang.org/x/sys/unix"

const openDirect = 0

// fsync uses F_FULLFSYNC, because a plain fsync on macOS leaves the data in the drive's cache.
func fsync(fd int) error {
	_, err := unix.FcntlInt(uintptr(fd), unix.F_FULLFSYNC, 0)
	return err
}

func fdatasync(fd int) error { return fsync(fd) }

func preallocate(int, int64, int64) error { return nil }

// PageCache implements File. It returns nil, because macOS has no non-blocking file read.
func (*osFile) PageCache() PageCache { return nil }
