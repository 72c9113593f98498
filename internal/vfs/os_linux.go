package vfs

import (
	"cmp"
	"syscall"

	"golang.org/x/sys/unix"
)

const openDirect = unix.O_DIRECT

func fsync(fd int) error     { return unix.Fsync(fd) }
func fdatasync(fd int) error { return unix.Fdatasync(fd) }

func preallocate(fd int, off, n int64) error {
	return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, off, n)
}

// blockBytes returns the unit of the block counts. Bsize is only the preferred size of a transfer, which is far larger
// on some shared folders.
func blockBytes(st *syscall.Statfs_t) uint64 { return uint64(cmp.Or(st.Frsize, st.Bsize)) }
