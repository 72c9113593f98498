package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync"
)

// Closer shuts an HTTP server down within a deadline, which http.Server.Shutdown alone does not guarantee. That method
// closes idle TLS connections one at a time, and each waits until its alert is written. A client that requests key
// updates (RFC 8446, section 4.6.3) and does not read can extend that wait for ever.
//
// It is safe for concurrent use.
type Closer struct {
	server  *http.Server
	sockets sync.Map // of each open *tls.Conn to the net.Conn under it
}

// NewCloser returns a Closer for server, which must not be serving yet. It sets server.ConnState.
func NewCloser(server *http.Server) *Closer {
	c := &Closer{server: server}
	server.ConnState = c.track
	return c
}

func (c *Closer) track(conn net.Conn, state http.ConnState) {
	secure, ok := conn.(*tls.Conn)
	switch {
	case !ok:
	case state == http.StateNew:
		c.sockets.Store(secure, secure.NetConn())
	case state == http.StateClosed, state == http.StateHijacked:
		c.sockets.Delete(secure)
	}
}

// Close stops the server and waits for the requests in flight. If ctx is done first, it aborts them and returns an
// error that wraps the context's. A nil Closer does nothing.
func (c *Closer) Close(ctx context.Context) error {
	if c == nil {
		return nil
	}
	stop := context.AfterFunc(ctx, c.closeSockets)
	defer stop()
	err := c.server.Shutdown(ctx)
	if err != nil {
		err = errors.Join(err, c.server.Close())
	}
	return err
}

// closeSockets interrupts every blocked write of a TLS connection.
func (c *Closer) closeSockets() {
	for _, socket := range c.sockets.Range {
		_ = socket.(net.Conn).Close()
	}
}
