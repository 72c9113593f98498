package api

import (
	"context"
	"net"
	"sync"

	"github.com/felixlog/felix/internal/connlimit"
)

// keyedSemaphore is a set of counting semaphores, one per key. Idle keys use no memory. It is safe for concurrent
// use.
type keyedSemaphore struct {
	perKey int

	mu      sync.Mutex
	entries map[string]*semaphoreEntry // guarded by mu
}

type semaphoreEntry struct {
	slots chan struct{}
	refs  int // holders plus waiters; guarded by keyedSemaphore.mu
}

func newKeyedSemaphore(perKey int) *keyedSemaphore {
	return &keyedSemaphore{perKey: perKey, entries: map[string]*semaphoreEntry{}}
}

// acquire waits for one of key's slots, or until ctx is done. It returns a function that releases the slot.
func (s *keyedSemaphore) acquire(ctx context.Context, key string) (func(), error) {
	s.mu.Lock()
	h := s.entries[key]
	if h == nil {
		h = &semaphoreEntry{slots: make(chan struct{}, s.perKey)}
		s.entries[key] = h
	}
	h.refs++
	s.mu.Unlock()
	unref := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if h.refs--; h.refs == 0 {
			delete(s.entries, key)
		}
	}
	select {
	case h.slots <- struct{}{}:
		return func() { <-h.slots; unref() }, nil
	case <-ctx.Done():
		unref()
		return nil, unavailable()
	}
}

// acquireSlot waits for a slot in a channel semaphore, or until ctx is done. It returns a function that releases the
// slot.
func acquireSlot(ctx context.Context, slots chan struct{}) (func(), error) {
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case <-ctx.Done():
		return nil, unavailable()
	}
}

// limitListener wraps ln to close new connections that exceed the total or per-IP limit. A perAddress of 0 or less
// means no per-IP limit. Loopback is exempt from it, because a local proxy connects for many clients.
func limitListener(ln net.Listener, limit, perAddress int) net.Listener {
	opts := connlimit.Options{Max: limit, MaxPerIP: max(perAddress, 0), ExemptLoopback: true}
	return &limitedListener{Listener: ln, limiter: connlimit.New(opts)}
}

// limitedListener is a net.Listener that enforces connection limits.
type limitedListener struct {
	net.Listener
	limiter *connlimit.Limiter
}

// Accept returns the next connection that is within the limits.
func (l *limitedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if ip := connlimit.IP(conn.RemoteAddr()); l.limiter.Acquire(ip) == nil {
			return &limitedConn{Conn: conn, release: func() { l.limiter.Release(ip) }}, nil
		}
		_ = conn.Close()
	}
}

// limitedConn is a connection that releases its limitedListener slot when closed.
type limitedConn struct {
	net.Conn
	release func()
	once    sync.Once
}

// CloseWrite half-closes the connection if it supports that. net/http calls it after responding to a partly read
// request, so that a TCP reset does not discard the response.
func (c *limitedConn) CloseWrite() error {
	if w, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return w.CloseWrite()
	}
	return nil
}

// Close closes the connection and releases its slot.
func (c *limitedConn) Close() error {
	c.once.Do(c.release)
	return c.Conn.Close()
}
