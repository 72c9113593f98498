package peertest

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/peer"
)

// Network is an in-memory network. Its connections are unbuffered, like net.Pipe. It is safe for concurrent use.
type Network struct {
	tb testing.TB

	mu        sync.Mutex
	listeners map[string]*memnet.Listener // all maps are keyed by address
	isolated  map[string]bool
	conns     map[string][]net.Conn
}

// NewNetwork returns an empty network. Its transports are closed when the test ends.
func NewNetwork(tb testing.TB) *Network {
	return &Network{
		tb: tb, listeners: map[string]*memnet.Listener{}, isolated: map[string]bool{}, conns: map[string][]net.Conn{},
	}
}

// Addr returns the address that node has in every Network.
func Addr(node ids.NodeID) string { return string(node) + ":5001" }

// Start returns a new transport for node, without TLS unless an option adds it. To restart a node, close its transport
// and call Start again.
func (n *Network) Start(node ids.NodeID, options ...func(*peer.Options)) *peer.Transport {
	n.tb.Helper()
	opts := peer.Options{Node: node, Advertise: Addr(node), AllowUnauthenticated: true, HandshakeTimeout: time.Minute}
	opts.DialContext = func(ctx context.Context, to string) (net.Conn, error) { return n.dial(ctx, Addr(node), to) }
	for _, option := range options {
		option(&opts)
	}
	ln := memnet.NewListener(&net.TCPAddr{}, 0)
	t, err := peer.Serve(ln, opts)
	if err != nil {
		n.tb.Fatal(err)
	}
	n.tb.Cleanup(func() { _ = t.Close() })
	n.mu.Lock()
	defer n.mu.Unlock()
	n.listeners[opts.Advertise] = ln
	return t
}

// DropLargeWrites returns an option for Start. While enabled is true, a write that exceeds one packet is lost with all
// later ones on the same connection, as on a path with a wrong MTU. It affects the connections that the node dials.
func DropLargeWrites(enabled *atomic.Bool) func(*peer.Options) {
	return func(o *peer.Options) {
		dial := o.DialContext
		o.DialContext = func(ctx context.Context, to string) (net.Conn, error) {
			c, err := dial(ctx, to)
			if err != nil {
				return nil, err
			}
			return &narrowConn{Conn: c, enabled: enabled}, nil
		}
	}
}

type narrowConn struct {
	net.Conn
	enabled *atomic.Bool
	stuck   atomic.Bool
}

func (c *narrowConn) Write(b []byte) (int, error) {
	const packetBytes = 1400
	if c.stuck.Load() || c.enabled.Load() && len(b) > packetBytes {
		c.stuck.Store(true)
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// LimitRate returns an option for Start. The connections that the node dials carry at most bytesPerSecond in each
// direction, each on its own.
func LimitRate(bytesPerSecond int) func(*peer.Options) {
	return func(o *peer.Options) {
		dial := o.DialContext
		o.DialContext = func(ctx context.Context, to string) (net.Conn, error) {
			c, err := dial(ctx, to)
			if err != nil {
				return nil, err
			}
			return slowConn{Conn: c, perByte: time.Second / time.Duration(bytesPerSecond)}, nil
		}
	}
}

type slowConn struct {
	net.Conn
	perByte time.Duration
}

const slowPieceBytes = 4 << 10

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), slowPieceBytes)])
	<-time.After(time.Duration(n) * c.perByte)
	return n, err
}

func (c slowConn) Write(b []byte) (written int, _ error) {
	for piece := range slices.Chunk(b, slowPieceBytes) {
		<-time.After(time.Duration(len(piece)) * c.perByte)
		n, err := c.Conn.Write(piece)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// Isolate breaks the connections of node, and makes new ones fail until Heal is called.
func (n *Network) Isolate(node ids.NodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.isolated[Addr(node)] = true
	for _, c := range n.conns[Addr(node)] {
		_ = c.Close()
	}
	delete(n.conns, Addr(node))
}

// Heal undoes Isolate.
func (n *Network) Heal(node ids.NodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.isolated, Addr(node))
}

func (n *Network) dial(ctx context.Context, from, to string) (net.Conn, error) {
	n.mu.Lock()
	ln := n.listeners[to]
	if ln == nil || n.isolated[from] || n.isolated[to] {
		n.mu.Unlock()
		return nil, syscall.EHOSTUNREACH
	}
	client, server := net.Pipe()
	n.conns[from] = append(n.conns[from], client)
	n.conns[to] = append(n.conns[to], server)
	n.mu.Unlock()
	if err := ln.Offer(ctx, server); err != nil {
		return nil, err
	}
	return client, nil
}
