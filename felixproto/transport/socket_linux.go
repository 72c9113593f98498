package transport

import (
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// notSentBytes limits the data that waits in a socket for the peer's window. By default the kernel accepts megabytes,
// which would hide a stalled reader.
const notSentBytes = 128 << 10

// sysSocket makes non-blocking system calls. They bypass the scheduler's bookkeeping for blocking calls, which wakes
// other threads. The callbacks and their results are fields to avoid allocations.
type sysSocket struct {
	raw syscall.RawConn

	onReadable func(fd uintptr) bool
	received   *[]byte
	receiveErr error

	onWritable func(fd uintptr) bool
	unsent     []byte
	sendErr    error
}

func newSysSocket(c *net.TCPConn) socketIO {
	s := &sysSocket{}
	s.raw, _ = c.SyscallConn() // fails only for a nil connection
	s.onReadable, s.onWritable = s.read, s.write
	_ = s.raw.Control(func(fd uintptr) { // best effort
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, notSentBytes)
	})
	return s
}

// receive holds no buffer while it waits.
func (s *sysSocket) receive() (*[]byte, error) {
	if err := s.raw.Read(s.onReadable); err != nil {
		return nil, err
	}
	b := s.received
	s.received = nil
	return b, s.receiveErr
}

func (s *sysSocket) read(fd uintptr) (done bool) {
	b := getBuffer()
	n, errno := transfer(unix.SYS_RECVFROM, fd, (*b)[:cap(*b)], 0)
	switch {
	case errno == unix.EAGAIN:
	case errno != 0:
		s.receiveErr = os.NewSyscallError("read", errno)
	case n == 0:
		s.receiveErr = io.EOF
	default:
		*b = (*b)[:n]
		s.received, s.receiveErr = b, nil
		return true
	}
	buffers.Put(b)
	return errno != unix.EAGAIN
}

func (s *sysSocket) trySend(b []byte) ([]byte, error) {
	s.unsent = b
	if err := s.raw.Write(s.onWritable); err != nil {
		return nil, err
	}
	b, s.unsent = s.unsent, nil
	return b, s.sendErr
}

func (s *sysSocket) write(fd uintptr) (done bool) {
	if n, errno := transfer(unix.SYS_SENDTO, fd, s.unsent, unix.MSG_NOSIGNAL); errno == 0 {
		s.unsent = s.unsent[n:]
	} else if errno != unix.EAGAIN {
		s.sendErr = os.NewSyscallError("write", errno)
	}
	return true
}

func transfer(call, fd uintptr, b []byte, flags uintptr) (int, syscall.Errno) {
	for {
		//nolint:gosec // the kernel accesses only the bytes of b
		n, _, errno := unix.RawSyscall6(call, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), flags, 0, 0)
		if errno != unix.EINTR {
			return int(n), errno
		}
	}
}

// setReceiveBuffer makes d set the buffer size before connecting. If it is set later, the kernel advertises a window
// that does not fit and drops segments, and a reader that has stalled waits seconds for their retransmission.
func setReceiveBuffer(d *net.Dialer, size int) {
	d.Control = func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) { // best effort
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, size)
		})
	}
}
