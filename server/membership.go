package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller/raftstore"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
)

// loadMembership reads the cluster identity of the data directory, and rejects settings that contradict it.
func (n *Node) loadMembership() (err error) {
	c := &n.config
	if n.membership, err = datadir.ReadMembership(c.DataDir); err != nil {
		return err
	}
	joined := n.membership.ClusterID != ""
	if joined && !c.Cluster.Enabled() {
		return fmt.Errorf("data directory %s belongs to a member of cluster %s: set controllers", c.DataDir,
			n.membership.ClusterID)
	}
	if joined || c.HasRole(config.RoleController) {
		return nil
	}
	// Nothing else ties these logs to a cluster, and a broker deletes the logs of topics that it does not know.
	standalone, err := hasEntries(n.path("raft"))
	if standalone {
		return fmt.Errorf("data directory %s holds a standalone node's metadata: "+
			"give the node the controller role, or use an empty directory", c.DataDir)
	}
	return err
}

// saveMembership durably replaces the cluster identity.
func (n *Node) saveMembership(m datadir.Membership) error {
	if m == n.membership {
		return nil
	}
	if err := datadir.Claim(n.config.DataDir, n.config.NodeID, n.config.Kafka.DefaultNamespace, m); err != nil {
		return fmt.Errorf("record cluster membership: %w", err)
	}
	n.membership = m
	return nil
}

// recordCluster ties the data directory to the cluster. It must precede the first registration.
func (n *Node) recordCluster() error {
	if n.peers == nil || n.membership.ClusterID != "" {
		return nil
	}
	return n.saveMembership(datadir.Membership{ClusterID: n.controller.Image().ClusterID(), DirectoryID: rand.Text()})
}

// recordIncarnation records that the controller knows of any data that was lost before the current boot. A failure,
// such as a full disk, only makes the next start look like one after a power failure.
func (n *Node) recordIncarnation(incarnation uint64) {
	m := n.membership
	if m.ClusterID == "" {
		return
	}
	// A killed predecessor that did not sync its records may have left some in the page cache.
	inheritsUnsynced := !n.clean && !m.Synced && m.BootID != "" && m.BootID == datadir.BootID()
	m.Synced = n.config.Storage.SyncMode == "on_commit" && !inheritsUnsynced
	m.Incarnation, m.BootID, m.Origin = incarnation, datadir.BootID(), datadir.Origin(n.config.DataDir)
	if err := n.saveMembership(m); err != nil {
		n.logger.Warn("the next start will verify all replicas", zap.Error(err))
	}
}

// describeMembership fills in the fields of a registration that apply only in a cluster.
func (n *Node) describeMembership(r *metadata.RegisterNode) {
	if n.peers == nil {
		return
	}
	m := n.membership
	r.PeerAddr, r.Directory, r.PreviousIncarnation = n.peers.Addr(), m.DirectoryID, m.Incarnation
	r.Process = mathrand.Uint64() | 1
	copied := m.Origin != "" && m.Origin != datadir.Origin(n.config.DataDir)
	rebooted := m.BootID == "" || m.BootID != datadir.BootID()
	r.Rebooted = !n.clean && (rebooted && !m.Synced || copied)
}

// openPeers starts the peer listener, unless the node is standalone.
func (n *Node) openPeers(ctx context.Context, now func() time.Time) error {
	c := &n.config.Cluster
	if !c.Enabled() {
		return nil
	}
	creds, reload, err := certs.PeerCredentials(&n.config, n.metrics.certificate, n.logger, now)
	if err != nil {
		return err
	}
	n.certReloads = append(n.certReloads, reload)
	ln, err := listen(ctx, c.Listen)
	if err != nil {
		return listenError("other nodes", "peer-listen", err)
	}
	n.peers, err = peer.Serve(ln, peer.Options{
		Node: ids.NodeID(n.config.NodeID), ClusterID: n.membership.ClusterID, Advertise: c.Advertise,
		Credentials: creds, AllowUnauthenticated: c.AllowUnauthenticated, ControllerServices: raftstore.PrivilegedServices(),
		Logger: n.rootLogger, Registerer: n.registry,
	})
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	n.logger.Info("joining the cluster", zap.String("peer", c.Advertise), zap.Stringers("controllers", c.Controllers))
	return n.checkAdvertisedAddr(ctx)
}

// checkAdvertisedAddr fails if the advertised address leads to another process with this node's ID, as it does when a
// configuration was copied to a second host. The controller would mistake this process for that node with a new disk.
func (n *Node) checkAdvertisedAddr(ctx context.Context) error {
	const timeout = 2 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	service := "self-" + rand.Text() // no other process has it
	ln := n.peers.Listen(service)
	defer func() { _ = ln.Close() }()
	conn, err := n.peers.Dial(ctx, n.peers.Node(), n.peers.Addr(), service)
	if errors.Is(err, peer.ErrNoService) {
		return fmt.Errorf("duplicate node id %s: another process is running at its address %s", n.peers.Node(), n.peers.Addr())
	}
	if err == nil { // other errors prove nothing, because a node behind NAT may be unable to reach itself
		_ = conn.Close()
	}
	return nil
}

func (n *Node) closePeers() error {
	if n.peers == nil {
		return nil
	}
	return n.peers.Close()
}
