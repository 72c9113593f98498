package connlimit

import (
	"context"
	"crypto/tls"
	"errors"
	"net"

	"github.com/felixlog/felix/internal/budget"
)

// Listen wraps ln for an HTTP server. It closes the connections that exceed a limit or are evicted.
func Listen(ln net.Listener, opts Options) net.Listener {
	return &listener{ln, New(opts), opts.ConnBytes}
}

type listener struct {
	net.Listener
	limiter   *Limiter
	connBytes int64
}

// Accept returns the next connection that is within the limits.
func (l *listener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if slot, err := l.limiter.Acquire(IP(c.RemoteAddr()), l.connBytes, func() { _ = c.Close() }); err == nil {
			return &conn{c, slot}, nil
		}
		_ = c.Close()
	}
}

type conn struct {
	net.Conn
	slot *Slot
}

// CloseWrite half-closes the connection. net/http calls it after responding to a partly read request, so that a TCP
// reset does not discard the response.
func (c *conn) CloseWrite() error {
	if w, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return w.CloseWrite()
	}
	return errors.ErrUnsupported
}

// Close closes the connection and releases its slot.
func (c *conn) Close() error {
	c.slot.Release()
	return c.Conn.Close()
}

type slotKey struct{}

// ConnContext is an http.Server.ConnContext that lets handlers call MarkAuthenticated.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	if limited, ok := c.(*conn); ok {
		return context.WithValue(ctx, slotKey{}, limited.slot)
	}
	return ctx
}

// MarkAuthenticated calls [Slot.MarkAuthenticated] for the connection of an HTTP request, if it came from Listen.
func MarkAuthenticated(ctx context.Context, owner budget.Owner) error {
	slot, _ := ctx.Value(slotKey{}).(*Slot)
	return slot.MarkAuthenticated(owner)
}
