package servertest

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/cores"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/server"
	"github.com/felixlog/felix/server/internal/provision"
)

// startTimeout fails a test whose node waits for a quorum that will never form.
const startTimeout = 90 * time.Second

// Cluster is a cluster that runs in the test's process. One set of credentials is valid on all nodes.
type Cluster struct {
	// Nodes are named node-1, node-2 and so on. Each is a broker and a controller, and keeps its addresses.
	Nodes []*Server
}

// StartCluster starts a cluster and returns when all nodes are ready. Topics and durable streams have up to three
// replicas by default. The options apply to every node. The nodes are stopped when the test ends.
func StartCluster(t testing.TB, nodes int, options ...Option) *Cluster {
	t.Helper()
	c := NewCluster(t, nodes, options...)
	c.Start()
	return c
}

// NewCluster is like StartCluster, but leaves the nodes stopped, so that the test can configure each of them.
func NewCluster(t testing.TB, nodes int, options ...Option) *Cluster {
	t.Helper()
	local := provision.Local{Dir: t.TempDir(), Host: provision.PrivateLoopback(), Nodes: nodes, FreePorts: true}
	all, err := local.Settings(t.Context())
	if err == nil {
		err = local.IssueCerts()
	}
	if err != nil {
		t.Fatalf("servertest: %v", err)
	}
	c := &Cluster{}
	for i, settings := range all {
		s := &Server{t: t, opts: server.Options{DataDir: settings["data_dir"], Settings: settings}}
		delete(settings, "data_dir")
		s.cores = cores.ForTest(t.Name(), i+1)
		s.Configure(options...)
		if s.opts.Logger != nil {
			s.opts.Logger = s.opts.Logger.With(zap.String("self", s.ID()))
		}
		t.Cleanup(s.Kill)
		c.Nodes = append(c.Nodes, s)
	}
	return c
}

// Start starts all stopped nodes at once and waits until they are ready. Use it instead of [Server.Restart] when a
// single node would not restore a majority.
func (c *Cluster) Start() {
	first := c.Nodes[0]
	first.t.Helper()
	group, ctx := errgroup.WithContext(memnet.Context(first.t))
	for _, s := range c.Nodes {
		if s.node == nil {
			group.Go(func() error { return s.start(ctx) })
		}
	}
	first.check(group.Wait())
}

func (s *Server) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	ctx = vfs.WithDisk(objectstore.With(ctx, s.tierStore), cmp.Or[vfs.Disk](s.disk, roomyDisk{}))
	node, err := server.Start(cores.With(ctx, s.cores), s.opts)
	if err != nil {
		return fmt.Errorf("start %s: %w", s.ID(), err)
	}
	s.node, s.addrs = node, node.Addrs()
	s.setListeners(s.addrs)
	return nil
}

// Node returns the node with the given ID, or nil.
func (c *Cluster) Node(id string) *Server {
	for _, s := range c.Nodes {
		if s.ID() == id {
			return s
		}
	}
	return nil
}

// KafkaAddrs returns the nodes' Kafka addresses.
func (c *Cluster) KafkaAddrs() (addrs []string) {
	for _, s := range c.Nodes {
		if s.addrs.Kafka != "" {
			addrs = append(addrs, s.addrs.Kafka)
		}
	}
	return addrs
}

// ClientConfig returns a configuration for [client.Connect] with the addresses of all nodes.
func (c *Cluster) ClientConfig() client.Config {
	conf := c.Nodes[0].ClientConfig()
	conf.Addrs = nil
	for _, s := range c.Nodes {
		if s.addrs.Native != "" {
			conf.Addrs = append(conf.Addrs, s.addrs.Native)
		}
	}
	return conf
}

// roomyDisk is the machine's disk, but seems to be at most half full. The placement of replicas in a test would
// otherwise depend on the machine.
type roomyDisk struct{ vfs.OS }

// Space implements vfs.Disk.
func (d roomyDisk) Space(dir string) (vfs.Space, error) {
	space, err := d.OS.Space(dir)
	space.TotalBytes = min(space.TotalBytes, 2*space.FreeBytes)
	return space, err
}
