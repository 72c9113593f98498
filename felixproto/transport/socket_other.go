//go:build !linux

package transport

import "net"

func newSysSocket(c *net.TCPConn) socketIO { return portableSocket{c} }

// setReceiveBuffer leaves the size to the operating system.
func setReceiveBuffer(*net.Dialer, int) {}
