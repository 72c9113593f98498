package brokers

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/admin/console"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

var (
	activityMethod    = rpc.NewMethod[rpc.Empty, console.Activity]("Console.Activity", rpc.Control)
	certificateMethod = rpc.NewMethod[rpc.Empty, []byte]("Console.Certificate", rpc.Control)
)

// Serve lets the console of every node read this broker's activity, and the certificate of its native listener.
func Serve(e *rpc.Endpoint, metrics prometheus.Gatherer, certificate func() ([]byte, error)) (stop func()) {
	stopActivity := activityMethod.Handle(e, func(context.Context, ids.NodeID, rpc.Empty) (console.Activity, error) {
		families, err := metrics.Gather()
		return console.NewActivity(families), err
	})
	stopCertificate := certificateMethod.Handle(e, func(context.Context, ids.NodeID, rpc.Empty) ([]byte, error) {
		return certificate()
	})
	return func() {
		stopActivity()
		stopCertificate()
	}
}

// Client provides the functions of console.Options that reach the brokers.
type Client struct {
	RPC        *rpc.Endpoint
	Peers      *peer.Transport // nil on a standalone node
	Image      func() *metadata.Image
	Targets    func() []rpc.Target // the live brokers
	Now        func() time.Time    // the cluster's time
	NativeAddr string              // where to dial this node's native listener, or ""
	// KafkaService is ConsoleService or APIService.
	KafkaService string

	pipe *pipeListener // nil unless ListenKafka was called
}

// ListenKafka returns the listeners for the Kafka connections of this node's console and, in a cluster, of those on
// other nodes. Call it before the console is in use.
func (c *Client) ListenKafka() (local, remote net.Listener) {
	c.pipe = &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	if c.Peers != nil {
		remote = browserListener{peerListener{c.Peers.Listen(c.KafkaService)}}
	}
	return browserListener{c.pipe}, remote
}

// Activity returns the activity of each broker that responds within a second, by node ID.
func (c *Client) Activity(ctx context.Context) map[string]console.Activity {
	return collect(ctx, c.RPC, activityMethod, c.Targets(), rpc.Empty{})
}

func collect[R, T any](ctx context.Context, e *rpc.Endpoint, m *rpc.Method[R, T], to []rpc.Target, req R) map[string]T {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	all := map[string]T{}
	for r := range m.Broadcast(ctx, e, to, req) {
		if r.Err == nil {
			all[string(r.From.ID)] = r.Value
		}
	}
	return all
}

// HasKafka implements console.Options.HasKafka.
func (c *Client) HasKafka() bool {
	return slices.ContainsFunc(c.Image().Nodes(), func(node metadata.Node) bool { return node.KafkaHost != "" })
}

// NodeName implements console.Options.NodeName.
func (c *Client) NodeName(broker int32) string {
	node, _ := c.Image().Node(ids.BrokerID(broker))
	return string(node.ID)
}

// DialKafka implements console.Options.DialKafka.
func (c *Client) DialKafka(ctx context.Context, addr string, browser netip.Addr) (net.Conn, error) {
	conn, err := c.dialKafka(ctx, addr)
	if err != nil {
		return nil, err
	}
	if err := sendAddress(conn, browser); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

func (c *Client) dialKafka(ctx context.Context, addr string) (net.Conn, error) {
	seed := addr == console.KafkaSeed
	if seed && c.pipe != nil {
		return c.pipe.dial(ctx)
	}
	for _, node := range c.Image().Nodes() {
		advertised := net.JoinHostPort(node.KafkaHost, strconv.Itoa(int(node.KafkaPort)))
		isAt := advertised == addr || slices.ContainsFunc(strings.Split(string(node.KafkaListeners), ","),
			func(listener string) bool { return strings.HasSuffix(listener, "://"+addr) })
		switch {
		case node.KafkaHost == "" || !node.Live || !seed && !isAt:
		case node.ID == c.RPC.Self().ID && c.pipe != nil:
			return c.pipe.dial(ctx)
		case c.Peers != nil:
			conn, err := c.Peers.Dial(ctx, node.ID, node.PeerAddr, c.KafkaService)
			if err != nil { // Kafka clients retry network errors
				return nil, &net.OpError{Op: "dial", Net: string(node.ID), Err: err}
			}
			return conn, nil
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("the broker at %s is down", addr)}
}

// NativeConfig implements console.Options.NativeConfig. It trusts exactly the certificates that the brokers
// report over the authenticated peer connections, because a node need not know the CA that its clients use.
func (c *Client) NativeConfig(ctx context.Context) (client.Config, error) {
	conf := client.Config{RootCAs: x509.NewCertPool()}
	if c.NativeAddr != "" {
		conf.Addrs = []string{c.NativeAddr}
	}
	var leaves []*x509.Certificate
	certificates := collect(ctx, c.RPC, certificateMethod, c.Targets(), rpc.Empty{})
	for _, id := range slices.Sorted(maps.Keys(certificates)) {
		leaf, err := x509.ParseCertificate(certificates[id])
		if err != nil {
			return conf, fmt.Errorf("parse the certificate of %s: %w", id, err)
		}
		leaves = append(leaves, leaf)
		conf.RootCAs.AddCert(leaf)
		if node, _ := c.Image().NodeByID(ids.NodeID(id)); node.NativeAddr != "" {
			conf.Addrs = append(conf.Addrs, node.NativeAddr)
		}
	}
	if len(leaves) == 0 {
		return conf, errors.New("this page requires a native listener, and no running broker has one: set quic_bind")
	}
	for _, name := range leaves[0].DNSNames {
		conf.ServerName = strings.Replace(name, "*", "felix", 1)
		if !slices.ContainsFunc(leaves, func(l *x509.Certificate) bool { return l.VerifyHostname(conf.ServerName) != nil }) {
			return conf, nil
		}
	}
	return conf, errors.New("the brokers' certificates have no DNS name in common, which native clients require")
}

// pipeListener is a net.Listener for connections within the process.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) dial(ctx context.Context) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case l.conns <- far:
		return near, nil
	case <-l.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "console", Net: "pipe"} }
