package memnet

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/network"
)

// networks maps each test that is running under Test to its *Network.
var networks sync.Map

// Test runs f on fake time, with a new network.
func Test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		networks.Store(t, &Network{bound: map[endpoint]any{}, lastPort: firstFreePort})
		t.Cleanup(func() { networks.Delete(t) })
		f(t)
	})
}

// Run runs f as a subtest under Test.
func Run(t *testing.T, name string, f func(t *testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { Test(t, f) })
}

// Of returns the network of a test that is running under Test, or nil.
func Of(t testing.TB) *Network {
	v, _ := networks.Load(t)
	n, _ := v.(*Network)
	return n
}

// Context returns the test's context, which carries its network if it is running under Test.
func Context(t testing.TB) context.Context {
	if n := Of(t); n != nil {
		return network.With(t.Context(), n)
	}
	return t.Context()
}

const firstFreePort = 40000

// Network implements network.Network. Addresses must be IP:port, and a wildcard means 127.0.0.1.
type Network struct {
	mu       sync.Mutex
	bound    map[endpoint]any // *Listener or *packetConn
	lastPort uint16
	latency  time.Duration
	drop     func(from string, size int) bool
	lookup   func(ctx context.Context, host string) ([]string, error)
}

type endpoint struct {
	udp  bool
	addr netip.AddrPort
}

// DropPackets makes the network lose the UDP datagrams for which drop returns true. Nil restores delivery.
func (n *Network) DropPackets(drop func(from string, size int) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.drop = drop
}

// SetLatency delays the data for the sockets that are opened afterwards. With a latency, calls take fake time, so a
// fault can interrupt them, and a loop of calls does not stop the clock.
func (n *Network) SetLatency(oneWay time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latency = oneWay
}

// SetResolver makes LookupHost call lookup, which returns IP addresses and may wait until ctx is done.
func (n *Network) SetResolver(lookup func(ctx context.Context, host string) ([]string, error)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lookup = lookup
}

// LookupHost implements network.Resolver. No name exists until SetResolver is called.
func (n *Network) LookupHost(ctx context.Context, host string) ([]string, error) {
	n.mu.Lock()
	lookup := n.lookup
	n.mu.Unlock()
	if lookup == nil {
		return nil, &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
	}
	return lookup(ctx, host)
}

// resolveLocked parses addr, and chooses a port if it has none.
func (n *Network) resolveLocked(addr string) (netip.AddrPort, error) {
	if len(addr) > 0 && addr[0] == ':' {
		addr = "0.0.0.0" + addr
	}
	at, err := netip.ParseAddrPort(addr)
	ip, port := at.Addr().Unmap(), at.Port()
	if ip.IsUnspecified() {
		ip = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	if port == 0 {
		n.lastPort++
		port = n.lastPort
	}
	return netip.AddrPortFrom(ip, port), err
}

// bind registers the socket that open returns. The socket calls unbind once, when it closes.
func bind[S any](n *Network, udp bool, addr string, open func(at netip.AddrPort, unbind func()) S) (s S, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	at, err := n.resolveLocked(addr)
	if err != nil {
		return s, err
	}
	key := endpoint{udp, at}
	if n.bound[key] != nil {
		return s, &net.OpError{Op: "listen", Err: syscall.EADDRINUSE}
	}
	s = open(at, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.bound, key)
	})
	n.bound[key] = s
	return s, nil
}

// Listen opens a TCP listener.
func (n *Network) Listen(_ context.Context, _, addr string) (net.Listener, error) {
	return bind(n, false, addr, func(at netip.AddrPort, unbind func()) net.Listener {
		const backlog = 1024
		l := NewListener(net.TCPAddrFromAddrPort(at), backlog)
		l.unbind = unbind
		return l
	})
}

// ListenPacket opens a UDP socket.
func (n *Network) ListenPacket(_ context.Context, _, addr string) (net.PacketConn, error) {
	return bind(n, true, addr, func(at netip.AddrPort, unbind func()) net.PacketConn {
		return &packetConn{network: n, addr: net.UDPAddrFromAddrPort(at), unbind: unbind, in: newQueue(n.latency)}
	})
}

// DialContext opens a TCP connection.
func (n *Network) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	n.mu.Lock()
	local, _ := n.resolveLocked(":0")
	remote, err := n.resolveLocked(addr)
	l, _ := n.bound[endpoint{addr: remote}].(*Listener)
	latency := n.latency
	n.mu.Unlock()
	if err == nil && l == nil {
		err = syscall.ECONNREFUSED
	}
	near := &conn{local: net.TCPAddrFromAddrPort(local), remote: net.TCPAddrFromAddrPort(remote)}
	near.in, near.out = newQueue(latency), newQueue(latency)
	if err == nil {
		err = l.Offer(ctx, &conn{local: near.remote, remote: near.local, in: near.out, out: near.in})
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: near.remote, Err: err}
	}
	return near, nil
}

// Listener is a net.Listener that accepts the connections passed to Offer.
type Listener struct {
	addr      net.Addr
	conns     chan net.Conn
	closed    chan struct{}
	closeOnce sync.Once
	unbind    func()
}

// NewListener returns a listener that queues up to backlog connections before they are accepted.
func NewListener(addr net.Addr, backlog int) *Listener {
	return &Listener{addr: addr, conns: make(chan net.Conn, backlog), closed: make(chan struct{}), unbind: func() {}}
}

// Offer waits until the listener has accepted or queued c.
func (l *Listener) Offer(ctx context.Context, c net.Conn) error {
	select {
	case l.conns <- c:
	case <-l.closed:
		return syscall.ECONNREFUSED
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-l.closed:
		l.closeBacklog() // Close may have emptied it before c was queued
	default:
	}
	return nil
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *Listener) Close() error {
	l.closeOnce.Do(func() {
		l.unbind()
		close(l.closed)
	})
	l.closeBacklog()
	return nil
}

func (l *Listener) closeBacklog() {
	for {
		select {
		case c := <-l.conns:
			_ = c.Close()
		default:
			return
		}
	}
}

// Addr implements net.Listener.
func (l *Listener) Addr() net.Addr { return l.addr }
