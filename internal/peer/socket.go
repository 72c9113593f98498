package peer

import (
	"bufio"
	"net"
	"sync"
)

// socket adds optional buffers below TLS, which otherwise makes a system call for every 16 KiB record.
type socket struct {
	net.Conn
	r  *bufio.Reader
	mu sync.Mutex // guards w, because reading from a TLS connection can write an alert
	w  *bufio.Writer
}

func (s *socket) Read(p []byte) (int, error) {
	if s.r == nil {
		return s.Conn.Read(p)
	}
	return s.r.Read(p)
}

func (s *socket) Write(p []byte) (int, error) {
	if s.w == nil {
		return s.Conn.Write(p)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.w.Write(p)
}

// Buffer prepares the connection for bulk transfers. Writes may then be delayed until Flush. It must be called at most
// once, and not during a read or write.
func (c *Conn) Buffer(bytes int) {
	if s := c.socket; s != nil {
		s.r, s.w = bufio.NewReaderSize(s.Conn, bytes), bufio.NewWriterSize(s.Conn, bytes)
	}
}

// Flush sends the writes that were delayed because of Buffer.
func (c *Conn) Flush() error {
	s := c.socket
	if s == nil || s.w == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.w.Flush()
}
