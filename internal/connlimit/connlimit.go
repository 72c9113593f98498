package connlimit

import (
	"errors"
	"net"
	"net/netip"
	"sync"
)

// Errors returned by [Limiter.Acquire].
var (
	ErrTotalLimit = errors.New("too many connections")
	ErrPerIPLimit = errors.New("too many connections from one IP address")
)

// Options configures a Limiter.
type Options struct {
	Max      int // maximum number of open connections
	MaxPerIP int // maximum from one IP address; 0 means no limit
	// ExemptLoopback exempts loopback addresses from MaxPerIP, because a local proxy connects for many clients.
	ExemptLoopback bool
}

// Limiter counts open connections. It is safe for concurrent use.
type Limiter struct {
	opts Options

	mu   sync.Mutex
	open int
	byIP map[netip.Addr]int
}

// New returns a limiter with no open connections.
func New(opts Options) *Limiter { return &Limiter{opts: opts, byIP: map[netip.Addr]int{}} }

// Acquire counts a new connection from ip, or returns ErrPerIPLimit or ErrTotalLimit. After a successful call, the
// caller must call Release exactly once.
func (l *Limiter) Acquire(ip netip.Addr) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	exempt := l.opts.MaxPerIP <= 0 || l.opts.ExemptLoopback && ip.IsLoopback()
	if !exempt && l.byIP[ip] >= l.opts.MaxPerIP {
		return ErrPerIPLimit
	}
	if l.open >= l.opts.Max {
		return ErrTotalLimit
	}
	l.open++
	l.byIP[ip]++
	return nil
}

// Release records that a connection from ip has closed.
func (l *Limiter) Release(ip netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open--
	if l.byIP[ip]--; l.byIP[ip] == 0 {
		delete(l.byIP, ip)
	}
}

// Open returns the number of open connections.
func (l *Limiter) Open() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.open
}

// IP returns the IP address of a TCP or UDP address, or the zero Addr for other types. It converts an IPv4-mapped
// address to IPv4 and removes the zone, so that one client has one address.
func IP(addr net.Addr) netip.Addr {
	if a, ok := addr.(interface{ AddrPort() netip.AddrPort }); ok {
		return a.AddrPort().Addr().Unmap().WithZone("")
	}
	return netip.Addr{}
}
