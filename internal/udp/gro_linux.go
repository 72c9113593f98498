package udp

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

func enableGRO(fd uintptr) {
	// Kernels before 5.0 reject this option and deliver datagrams one at a time.
	_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_UDP, unix.UDP_GRO, 1)
}

// segmentSize returns the datagram size from a UDP_GRO control message, or 0 if there is none.
func segmentSize(control []byte) int {
	for len(control) > 0 {
		h, data, rest, err := unix.ParseOneSocketControlMessage(control)
		if err != nil {
			return 0
		}
		if h.Level == unix.IPPROTO_UDP && h.Type == unix.UDP_GRO && len(data) >= 4 {
			return int(int32(binary.NativeEndian.Uint32(data)))
		}
		control = rest
	}
	return 0
}
