package kafkaproto

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// The sockets are non-blocking, so reads and writes use RawSyscall and bypass the Go scheduler. With Syscall, the
// runtime would hand off the P during calls longer than 20 microseconds. At full load that is most calls, and it
// costs about 10% of the CPU time.

// maxSyscallBytes limits one raw system call, which cannot be preempted, even by the garbage collector.
const maxSyscallBytes = 512 << 10

// pollClosed is the poll(2) event for a socket that the client has closed, even if unread data remains.
const pollClosed = unix.POLLRDHUP

// useLowWater enables SO_RCVLOWAT, which on Linux delays only the wake-up of a reader.
const useLowWater = true

// readSocket is read(2) on a non-blocking socket.
func readSocket(fd int, b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	b = b[:min(len(b), maxSyscallBytes)]
	n, _, errno := unix.RawSyscall(unix.SYS_READ, uintptr(fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// writeSocket calls sendmsg(2) once on a non-blocking socket with a prefix of bufs. It stops at a nil buffer, and then
// lets the kernel wait for the region that follows. vectors is scratch space, returned for reuse.
func writeSocket(fd int, bufs [][]byte, vectors []unix.Iovec) (int, []unix.Iovec, error) {
	vectors = vectors[:0]
	remaining, flags := maxSyscallBytes, 0
	for _, p := range bufs {
		if len(vectors) == maxVectors || remaining == 0 {
			break
		}
		if p == nil {
			flags = unix.MSG_MORE
			break
		}
		v := unix.Iovec{Base: &p[0]}
		v.SetLen(min(len(p), remaining))
		remaining -= min(len(p), remaining)
		vectors = append(vectors, v)
	}
	msg := unix.Msghdr{Iov: &vectors[0]}
	msg.SetIovlen(len(vectors))
	n, _, errno := unix.RawSyscall(unix.SYS_SENDMSG, uintptr(fd), uintptr(unsafe.Pointer(&msg)), uintptr(flags))
	clear(vectors) // do not keep the buffers reachable
	if errno != 0 {
		return 0, vectors, errno
	}
	return int(n), vectors, nil
}
