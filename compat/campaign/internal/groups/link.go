package groups

import (
	"context"
	"errors"
	"maps"
	"net"
	"sync"
)

// link is a dialer that can simulate a network outage for one client.
type link struct {
	dialer net.Dialer

	mu    sync.Mutex
	down  bool
	conns map[*linkConn]bool
}

// linkConn is a connection tracked by a link.
type linkConn struct {
	net.Conn
	link *link
}

var errLinkDown = errors.New("simulated network outage")

func newLink() *link { return &link{conns: map[*linkConn]bool{}} }

func (l *link) dial(ctx context.Context, network, host string) (net.Conn, error) {
	l.mu.Lock()
	down := l.down
	l.mu.Unlock()
	if down {
		return nil, errLinkDown
	}
	conn, err := l.dialer.DialContext(ctx, network, host)
	if err != nil {
		return nil, err
	}
	c := &linkConn{Conn: conn, link: l}
	l.mu.Lock()
	down = l.down
	if !down {
		l.conns[c] = true
	}
	l.mu.Unlock()
	if down { // disconnected during the dial
		return nil, errors.Join(errLinkDown, conn.Close())
	}
	return c, nil
}

// Close closes the connection and removes it from the link.
func (c *linkConn) Close() error {
	c.link.mu.Lock()
	delete(c.link.conns, c)
	c.link.mu.Unlock()
	return c.Conn.Close()
}

// disconnect closes all connections and makes dials fail until reconnect is called.
func (l *link) disconnect() {
	l.mu.Lock()
	l.down = true
	open := maps.Clone(l.conns)
	l.mu.Unlock()
	for c := range open {
		_ = c.Close()
	}
}

func (l *link) reconnect() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.down = false
}
