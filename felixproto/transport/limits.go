package transport

import (
	"errors"
	"net/netip"
	"sync"

	"github.com/felixlog/felix/internal/connlimit"
)

// socketMemoryBytes estimates the TLS state and record buffer of a socket.
const socketMemoryBytes = 32 << 10

// Memory is a memory budget.
type Memory interface {
	TryAcquire(n int64) bool
	Release(n int64)
}

// socketLimiter limits a server's sockets. Those of unauthenticated sessions may use half of the total, and one
// address may use half of that.
type socketLimiter struct {
	all, unauthenticated *connlimit.Limiter
	memory               Memory // may be nil
}

func newSocketLimiter(o *ServerOptions) *socketLimiter {
	return &socketLimiter{
		all: connlimit.New(connlimit.Options{Max: o.MaxSockets}), memory: o.Memory,
		unauthenticated: connlimit.New(connlimit.Options{
			Max: max(o.MaxSockets/2, 2), MaxPerIP: min(o.MaxUnauthenticatedPerIP, max(o.MaxSockets/4, 2)),
		}),
	}
}

// acquire admits a socket from ip, or returns the reason for rejecting it.
func (l *socketLimiter) acquire(ip netip.Addr) (lease *socketLease, reason string) {
	if l.all.Acquire(ip) != nil {
		return nil, "socket_limit"
	}
	if err := l.unauthenticated.Acquire(ip); err != nil {
		l.all.Release(ip)
		if errors.Is(err, connlimit.ErrPerIPLimit) {
			return nil, "per_ip_limit"
		}
		return nil, "unauthenticated_limit"
	}
	if l.memory != nil && !l.memory.TryAcquire(socketMemoryBytes) {
		l.all.Release(ip)
		l.unauthenticated.Release(ip)
		return nil, "limit"
	}
	return &socketLease{limiter: l, ip: ip}, ""
}

// socketLease is one socket's share of the limits. Its methods are idempotent.
type socketLease struct {
	limiter                 *socketLimiter
	ip                      netip.Addr
	authenticated, released sync.Once
}

func (l *socketLease) markAuthenticated() {
	l.authenticated.Do(func() { l.limiter.unauthenticated.Release(l.ip) })
}

// release does nothing if l is nil.
func (l *socketLease) release() {
	if l == nil {
		return
	}
	l.markAuthenticated()
	l.released.Do(func() {
		l.limiter.all.Release(l.ip)
		if l.limiter.memory != nil {
			l.limiter.memory.Release(socketMemoryBytes)
		}
	})
}
