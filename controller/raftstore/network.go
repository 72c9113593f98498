package raftstore

import (
	"context"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/stall"
)

const (
	raftService = "raft"
	// rpcTimeout is how long a request may make no progress.
	rpcTimeout = 5 * time.Second
	// pooledConns is the number of idle connections per member: for heartbeats, entries and commit notifications.
	pooledConns = 3
)

// network is the part of raft's own transports that transport wraps.
type network interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// newNetwork returns a raft transport over the peer listener, or an unconnected one on a standalone node.
func (s *Store) newNetwork() network {
	if s.opts.Peers == nil {
		_, unconnected := raft.NewInmemTransport(s.self.Address)
		return unconnected
	}
	return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:  streamLayer{s.opts.Peers.Listen(raftService), s.opts.Peers, s.lifetime},
		Logger:  newRaftLogger(s.logger),
		MaxPool: pooledConns, Timeout: rpcTimeout,
	})
}

// address returns the address of a member. The seed list overrides the recorded address, so that a group can restart
// on new addresses.
func (s *Store) address(id raft.ServerID, recorded raft.ServerAddress) string {
	for _, m := range s.opts.Seeds {
		if m.ID == ids.NodeID(id) {
			return m.Addr
		}
	}
	return string(recorded)
}

// streamLayer implements raft.StreamLayer. Its connections are closed when lifetime ends, because raft's shutdown
// waits for calls in flight.
type streamLayer struct {
	net.Listener
	peers    *peer.Transport
	lifetime context.Context
}

func (l streamLayer) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.track(c), nil
}

// Dial connects to target, which has the form "host:port/node ID".
func (l streamLayer) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.lifetime, timeout)
	defer cancel()
	addr, node, _ := strings.Cut(string(target), "/")
	c, err := l.peers.Dial(ctx, ids.NodeID(node), addr, raftService)
	if err != nil {
		return nil, err
	}
	// Raft sets one deadline for a request of any size. It would repeat a large one for ever on a slow link.
	return l.track(stall.RenewDeadlines(c)), nil
}

func (l streamLayer) track(c net.Conn) net.Conn {
	return trackedConn{c, context.AfterFunc(l.lifetime, func() { _ = c.Close() })}
}

type trackedConn struct {
	net.Conn
	untrack func() bool
}

func (c trackedConn) Close() error {
	c.untrack()
	return c.Conn.Close()
}
