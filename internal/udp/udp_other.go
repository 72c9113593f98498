//go:build !linux

package udp

import "net"

// New returns socket unchanged, because UDP_GRO exists only on Linux.
func New(socket net.PacketConn) (net.PacketConn, error) { return socket, nil }
