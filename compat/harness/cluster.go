package harness

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// ClusterOptions configures a Cluster. The zero value selects three nodes with the server's default settings.
type ClusterOptions struct {
	// Dir holds data and logs. The default is a temporary directory that Stop removes.
	Dir string
	// Nodes is the number of nodes. Each is both a broker and a controller.
	Nodes int
	// FelixBinary is the path of the server. The default is the same as for a single Felix server.
	FelixBinary string
	// FelixEnv holds NAME=value settings for every Felix node.
	FelixEnv []string
	// KafkaProperties overrides entries of every Kafka broker's server.properties.
	KafkaProperties map[string]string
	// KafkaPeerTLS makes Kafka brokers replicate over mutual TLS, as Felix nodes always do.
	KafkaPeerTLS bool
	// NewSession is passed to every Command.
	NewSession bool
}

// Cluster is a Felix or Kafka cluster on loopback. Kafka clients connect anonymously in plaintext, and topics have
// three replicas by default. Felix runs in development mode.
type Cluster struct {
	Kind  Kind
	Nodes []*Node

	o          ClusterOptions
	dir        string
	supervisor *Process // `felix cluster`; nil for Kafka
}

// StartCluster starts a cluster and waits until every node is ready. The caller must stop it.
func StartCluster(ctx context.Context, kind Kind, o ClusterOptions) (_ *Cluster, err error) {
	if testing.Testing() && o.Nodes != 1 {
		// With fewer cores, the nodes would not replicate over several connections. Benchmarks keep the machine's.
		o.FelixEnv = append([]string{"GOMAXPROCS=4"}, o.FelixEnv...)
	}
	o.Nodes = cmp.Or(o.Nodes, 3)
	c := &Cluster{Kind: kind, o: o, dir: o.Dir}
	if c.dir == "" {
		c.dir, err = os.MkdirTemp("", string(kind)+"-cluster-")
	} else {
		err = os.MkdirAll(c.dir, 0o700)
	}
	if err != nil {
		return nil, err
	}
	start := c.startFelix
	if kind == Kafka {
		start = c.startKafka
	}
	if err := start(ctx); err != nil {
		return nil, errors.Join(err, c.Stop())
	}
	return c, nil
}

// DataDir returns the directory that holds the data of all nodes. Felix writes its credentials to dev inside it.
func (c *Cluster) DataDir() string { return filepath.Join(c.dir, "data") }

// Addrs returns the address of the named listener on every node. See Node.ListenerAddr.
func (c *Cluster) Addrs(listener string) []string {
	addrs := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		addrs[i] = n.ListenerAddr(listener)
	}
	return addrs
}

// Bootstrap returns the Kafka addresses of all nodes, separated by commas.
func (c *Cluster) Bootstrap() string { return strings.Join(c.Addrs("kafka"), ",") }

// NodeAt returns the node that has a listener at addr, or nil.
func (c *Cluster) NodeAt(addr string) *Node {
	for _, n := range c.Nodes {
		for _, a := range n.addrs {
			if a == addr {
				return n
			}
		}
	}
	return nil
}

// Each calls f for all nodes concurrently. Use it to start nodes that cannot become ready without each other.
func (c *Cluster) Each(f func(*Node) error) error {
	errs := make([]error, len(c.Nodes))
	var wg sync.WaitGroup
	for i, n := range c.Nodes {
		wg.Go(func() { errs[i] = f(n) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Stop kills all nodes and removes the temporary directory. It returns an error if a node had crashed.
func (c *Cluster) Stop() error {
	err := c.Each((*Node).CheckAlive)
	err = errors.Join(err, c.Each((*Node).Kill))
	if c.supervisor != nil {
		err = errors.Join(err, c.supervisor.Kill())
	}
	if c.o.Dir == "" && os.Getenv("PEER_LOG") == "" {
		err = errors.Join(err, os.RemoveAll(c.dir))
	}
	return err
}

// Node is a member of a Cluster. It keeps its addresses across restarts. Calls that start, stop or signal one node
// must not overlap.
type Node struct {
	ID     string // Felix's node ID, or Kafka's node.id
	Config string // path of the configuration file

	addrs     map[string]string
	command   Command
	readyFile string   // empty for Kafka
	proc      *Process // nil while the node is stopped
}

// Addr returns the address of the node's Kafka listener.
func (n *Node) Addr() string { return n.addrs["kafka"] }

// ListenerAddr returns the address of the "kafka", "native", "api" or "metrics" listener, or "" if there is none.
func (n *Node) ListenerAddr(name string) string { return n.addrs[name] }

// PID returns the process ID, or 0 if the node is stopped.
func (n *Node) PID() int {
	if n.proc == nil {
		return 0
	}
	return n.proc.PID()
}

// CheckAlive returns an error if the node exited without being stopped or killed.
func (n *Node) CheckAlive() error {
	if n.proc == nil {
		return nil
	}
	return n.proc.CheckAlive()
}

// Signal sends a signal, such as SIGSTOP or SIGCONT, and does not wait.
func (n *Node) Signal(sig syscall.Signal) error {
	if n.proc == nil {
		return os.ErrProcessDone
	}
	return n.proc.process.Signal(sig)
}

// Kill sends SIGKILL and waits for the node to exit.
func (n *Node) Kill() (err error) {
	if n.proc != nil {
		err, n.proc = n.proc.Kill(), nil
	}
	return err
}

// Stop sends SIGTERM and waits for the node to exit. It keeps the node's data.
func (n *Node) Stop() (err error) {
	if n.proc != nil {
		_, err = n.proc.Stop()
		n.proc = nil
	}
	return err
}

// Restart stops the node gracefully if it is running, starts it, and waits until it is ready.
func (n *Node) Restart(ctx context.Context) (err error) {
	if err := errors.Join(n.Stop(), os.RemoveAll(n.readyFile)); err != nil {
		return err
	}
	if n.proc, err = n.command.Start(); err != nil {
		return err
	}
	return n.proc.WaitReady(ctx, func() bool {
		return (n.readyFile == "" || ReadReadyFile(n.readyFile) != nil) && servesKafka(n.Addr())
	})
}

// adopt returns a Process for a running child of another process. Its exit status is unknown.
func (c Command) adopt(pid int) (*Process, error) {
	process, err := os.FindProcess(pid)
	if err != nil {
		return nil, err
	}
	p := &Process{Command: c, StartedAt: time.Now(), process: process, done: make(chan struct{})}
	p.wait.Go(func() {
		defer close(p.done)
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for process.Signal(syscall.Signal(0)) == nil {
			<-tick.C
		}
	})
	return p, nil
}
