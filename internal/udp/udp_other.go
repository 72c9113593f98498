//go:build !linux && !darwin

package udp

import "net"

// New returns socket unchanged, because only clients run on these platforms.
func New(socket net.PacketConn) (net.PacketConn, error) { return socket, nil }
