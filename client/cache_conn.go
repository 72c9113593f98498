package client

import (
	"context"
	"time"
)

// cacheRedialInterval is the minimum time between two attempts to move a connection's cache calls to TCP.
const cacheRedialInterval = 30 * time.Second

// forShortCalls returns the connection for cache calls and PublishOnce to the server of the request connection cn. With
// TransportAuto it is a separate TCP connection, which has a much shorter round trip, or cn while that is unavailable.
//
// Servers are selected by their request connections alone, so a blocked TCP port cannot make one appear to be down.
func (cn *conn) forShortCalls(ctx context.Context) *conn {
	if cn.tcp || cn.c.cfg.Transport != TransportAuto {
		return cn
	}
	d := cn.cacheDial.Load()
	if d == nil {
		if d = cn.startCacheDial(); d == nil {
			return cn
		}
	}
	if tcp := d.await(ctx); tcp != nil && tcp.healthy() {
		return tcp
	}
	if time.Since(d.waitUntil) >= cacheRedialInterval {
		cn.startCacheDial()
	}
	return cn
}

// startCacheDial returns nil if the client is closed.
func (cn *conn) startCacheDial() *backgroundDial {
	k := slotKey{cn.addr, roleCache, 0}
	s, err := cn.c.slot(k)
	if err != nil {
		return nil
	}
	d := cn.c.startDial(k, s)
	cn.cacheDial.Store(d)
	return d
}
