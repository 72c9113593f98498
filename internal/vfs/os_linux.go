package vfs

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

func fsync(fd int) error     { return unix.Fsync(fd) }
func fdatasync(fd int) error { return unix.Fdatasync(fd) }

func preallocate(fd int, off, n int64) error {
	return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, off, n)
}

// maxCachedReadBytes limits each raw system call in preadCached, during which the goroutine cannot be preempted.
const maxCachedReadBytes = 512 << 10

// preadCached reads as much of b as is in the page cache, without blocking, and returns the number of bytes read. It
// returns 0 on a cache miss, at EOF, or if RWF_NOWAIT is unsupported; the caller reads the rest with pread. It uses a
// raw system call so that the Go scheduler does not hand off the P during a large copy.
func preadCached(fd int, b []byte, off int64) int {
	if off < 0 {
		return 0 // preadv2 treats -1 as the current file position
	}
	n := 0
	for n < len(b) {
		piece := b[n:min(len(b), n+maxCachedReadBytes)]
		v := unix.Iovec{Base: &piece[0]}
		v.SetLen(len(piece))
		at := uint64(off) + uint64(n)
		m, _, errno := unix.RawSyscall6(unix.SYS_PREADV2, uintptr(fd), uintptr(unsafe.Pointer(&v)), 1, uintptr(at),
			uintptr(at>>32), unix.RWF_NOWAIT)
		if errno != 0 || m == 0 {
			return n
		}
		n += int(m)
	}
	return n
}
