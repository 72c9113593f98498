package kafkaproto

import (
	"crypto/tls"
	"net"
	"sync/atomic"

	"github.com/felixlog/felix/internal/buf"
)

const (
	// tlsWriteBytes is how much ciphertext is collected for one system call. It fits in a CPU's L2 cache.
	tlsWriteBytes = 256 << 10
	// tlsLastWriteBytes is small enough for a single TLS record, even at the start of a connection.
	tlsLastWriteBytes = 1 << 10
)

// tlsTransport wraps the socket under a TLS connection. It combines TLS records, which crypto/tls would write one at a
// time, and detects slow clients. That check must run below crypto/tls, which treats any write timeout as fatal.
type tlsTransport struct {
	net.Conn

	c       *conn
	more    atomic.Bool // the writer has more data, so Write may buffer
	pending *buf.Ref    // buffered records; crypto/tls serializes the calls that use it
}

// writeTLS writes vecs to t with few system calls. The last write to t flushes the buffered records, so that every
// socket write happens inside crypto/tls, where Close can interrupt it.
func writeTLS(t *tls.Conn, vecs net.Buffers) error {
	w := t.NetConn().(*tlsTransport)
	last := vecs[len(vecs)-1]
	split := max(0, len(last)-tlsLastWriteBytes)
	vecs[len(vecs)-1] = last[:split]
	w.more.Store(true)
	_, err := vecs.WriteTo(t)
	w.more.Store(false)
	if err == nil {
		_, err = t.Write(last[split:])
	}
	return err
}

// Write implements net.Conn.
func (w *tlsTransport) Write(b []byte) (int, error) {
	more := w.more.Load()
	if w.pending == nil && !more {
		return w.writeSocket(b)
	}
	if w.pending == nil {
		w.pending = w.c.srv.opts.Pool.Get(tlsWriteBytes)
		w.pending.Shrink(0)
	}
	// A flush always leaves space for the largest record, so append never reallocates.
	const maxRecordBytes = 5 + 16<<10 + 2048 // RFC 5246, section 6.2.3
	records := append(w.pending.Bytes(), b...)
	w.pending.Shrink(len(records))
	if more && len(records)+maxRecordBytes <= tlsWriteBytes {
		return len(b), nil
	}
	_, err := w.writeSocket(records)
	w.pending.Release()
	w.pending = nil
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

func (w *tlsTransport) writeSocket(b []byte) (int, error) {
	if w.c.closed.Load() || !w.c.in.handshakeDone {
		return w.Conn.Write(b) // the handshake and the close alert set their own deadlines
	}
	total, err := w.c.writeUnlessStalled(w.Conn, func(written int64) (int64, error) {
		n, err := w.Conn.Write(b[written:])
		return int64(n), err
	})
	return int(total), err
}
