package brokers

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"time"
)

// A console's Kafka connection starts with the browser's IP address in 16 bytes, like the PROXY protocol. ACLs that
// name a host and the audit log depend on it. All zeros mean that the address is unknown.

// addressTimeout limits how long one connection can delay those after it.
const addressTimeout = 2 * time.Second

func sendAddress(conn net.Conn, browser netip.Addr) error {
	b := browser.As16()
	err := conn.SetWriteDeadline(time.Now().Add(addressTimeout))
	if err == nil {
		_, err = conn.Write(b[:])
	}
	return errors.Join(err, conn.SetWriteDeadline(time.Time{}))
}

// browserListener returns connections whose remote address is the browser's. Only nodes can connect to it.
type browserListener struct{ net.Listener }

// Accept implements net.Listener.
func (l browserListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		var b [16]byte
		if err = conn.SetReadDeadline(time.Now().Add(addressTimeout)); err == nil {
			_, err = io.ReadFull(conn, b[:])
		}
		if err != nil || conn.SetReadDeadline(time.Time{}) != nil {
			_ = conn.Close() // the console's client reconnects
			continue
		}
		from := new(net.TCPAddr)
		if b != [16]byte{} {
			from.IP = b[:]
		}
		return browserConn{conn, from}, nil
	}
}

type browserConn struct {
	net.Conn
	from net.Addr
}

// RemoteAddr implements net.Conn.
func (c browserConn) RemoteAddr() net.Addr { return c.from }
