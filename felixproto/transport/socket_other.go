//go:build !linux

package transport

import "net"

// sysSocket uses only portable calls. A waiting reader holds a buffer, and a goroutine sends every write.
type sysSocket struct{ conn *net.TCPConn }

func (s *sysSocket) init(c *net.TCPConn) { s.conn = c }

// receive waits for data and returns it in a pooled buffer.
func (s *sysSocket) receive() (*[]byte, error) {
	b := getBuffer()
	n, err := s.conn.Read((*b)[:cap(*b)])
	if n == 0 {
		buffers.Put(b)
		return nil, err
	}
	*b = (*b)[:n]
	return b, nil
}

// trySend sends nothing, because package net has no non-blocking write.
func (s *sysSocket) trySend(b []byte) ([]byte, error) { return b, nil }

// setReceiveBuffer leaves the size to the operating system.
func setReceiveBuffer(*net.Dialer, int) {}
