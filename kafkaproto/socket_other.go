//go:build !linux

package kafkaproto

import "golang.org/x/sys/unix"

// pollClosed is the poll(2) event for a socket that the client has closed.
const pollClosed = unix.POLLHUP

// useLowWater disables SO_RCVLOWAT. On macOS it also makes a non-blocking read fail while less data is buffered, which
// would hide the progress of a slow client.
const useLowWater = false

// readSocket is read(2) on a non-blocking socket.
func readSocket(fd int, b []byte) (int, error) { return unix.Read(fd, b) }

// writeSocket calls write(2) on a non-blocking socket with the first non-empty buffer. It returns vectors unchanged.
func writeSocket(fd int, bufs [][]byte, vectors []unix.Iovec) (int, []unix.Iovec, error) {
	for _, p := range bufs {
		if len(p) > 0 {
			n, err := unix.Write(fd, p)
			return n, vectors, err
		}
	}
	return 0, vectors, nil
}
