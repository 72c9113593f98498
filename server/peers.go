package server

import (
	"context"
	"errors"
	"net"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller/raftstore"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/peer"
)

// openPeers starts the peer listener, unless the node is standalone.
func (n *Node) openPeers(ctx context.Context) error {
	c := &n.config.Cluster
	if !c.Enabled() {
		return nil
	}
	creds, err := n.certs.Peer()
	if err != nil {
		return err
	}
	ln, err := listen(ctx, c.Listen)
	if err != nil {
		return listenError("other nodes", "peer-listen", err)
	}
	var dial func(context.Context, string) (net.Conn, error) // nil selects the default
	if replaced := network.From(ctx); replaced != nil {
		dial = func(ctx context.Context, to string) (net.Conn, error) { return replaced.DialContext(ctx, "tcp", to) }
	}
	n.peers, err = peer.Serve(ln, peer.Options{
		Node: ids.NodeID(n.config.NodeID), ClusterID: n.data.member.ClusterID, Advertise: c.Advertise,
		Credentials: creds, AllowUnauthenticated: c.AllowUnauthenticated, ControllerServices: raftstore.PrivilegedServices(),
		DialContext: dial, Logger: n.rootLogger, Registerer: n.registry,
	})
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	n.logger.Info("joining the cluster", zap.String("peer", c.Advertise), zap.Stringers("controllers", c.Controllers))
	return n.peers.CheckAdvertisedAddr(ctx)
}

func (n *Node) closePeers() error {
	if n.peers == nil {
		return nil
	}
	return n.peers.Close()
}
