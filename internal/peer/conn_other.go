//go:build !linux

package peer

import "net"

// setUserTimeout does nothing, because TCP_USER_TIMEOUT is specific to Linux.
func setUserTimeout(*net.TCPConn) {}
