package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/felixlog/felix/admin/console"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/kafkaproto"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
)

// consoleKafkaService carries the Kafka connections of the consoles on other nodes.
const consoleKafkaService = "console-kafka"

// serveConsolePeers accepts the connections of this node's console and of those on other nodes.
//
// A console reaches the Kafka front end through a pipe or the peer listener, and always authenticates with its user's
// token. It therefore works whatever the Kafka listeners' addresses, certificates and authentication methods are.
func (n *Node) serveConsolePeers() {
	if n.kafka != nil {
		v := n.newKafkaVerifier()
		security := kafkaproto.Listener{Name: n.kafkaListeners[0].Name, Verifier: v, VerifyToken: v.verifyToken}
		n.consoleKafka = &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
		n.wg.Go(func() { n.acceptKafka(n.consoleKafka, security) })
		if n.peers != nil {
			tunnels := n.peers.Listen(consoleKafkaService)
			n.wg.Go(func() { _ = n.kafka.ServeListener(tunnels, security) }) // ends with the peer listener
		}
	}
}

func (n *Node) hasKafkaBroker() bool {
	return slices.ContainsFunc(n.controller.Image().Nodes(), func(node metadata.Node) bool { return node.KafkaHost != "" })
}

func (n *Node) brokerName(broker int32) string {
	node, _ := n.controller.Image().Node(ids.BrokerID(broker))
	return string(node.ID)
}

// dialKafka implements console.Options.DialKafka.
func (n *Node) dialKafka(ctx context.Context, addr string) (net.Conn, error) {
	seed := addr == console.KafkaSeed
	if seed && n.consoleKafka != nil {
		return n.consoleKafka.dial(ctx)
	}
	for _, node := range n.controller.Image().Nodes() {
		advertised := net.JoinHostPort(node.KafkaHost, strconv.Itoa(int(node.KafkaPort)))
		isAt := advertised == addr || slices.ContainsFunc(strings.Split(string(node.KafkaListeners), ","),
			func(listener string) bool { return strings.HasSuffix(listener, "://"+addr) })
		switch {
		case node.KafkaHost == "" || !node.Live || !seed && !isAt:
		case string(node.ID) == n.config.NodeID && n.consoleKafka != nil:
			return n.consoleKafka.dial(ctx)
		case n.peers != nil:
			conn, err := n.peers.Dial(ctx, node.ID, node.PeerAddr, consoleKafkaService)
			if err != nil { // Kafka clients retry network errors
				return nil, &net.OpError{Op: "dial", Net: string(node.ID), Err: err}
			}
			return conn, nil
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("the broker at %s is down", addr)}
}

// nativeCertificate returns the current certificate of the native listener.
func (n *Node) nativeCertificate() ([]byte, error) {
	if n.native == nil {
		return nil, errors.New("the native listener is disabled")
	}
	cert, err := n.tls.GetCertificate(new(tls.ClientHelloInfo))
	if err != nil {
		return nil, err
	}
	return cert.Certificate[0], nil
}

// nativeClientConfig implements console.Options.NativeConfig. It trusts exactly the certificates that the brokers
// report over the authenticated peer connections, because a node need not know the CA that its clients use.
func (n *Node) nativeClientConfig(ctx context.Context) (client.Config, error) {
	conf := client.Config{RootCAs: x509.NewCertPool()}
	if n.native != nil {
		conf.Addrs = []string{config.Dialable(n.addrs.Native)}
	}
	var leaves []*x509.Certificate
	certificates := console.CollectCertificates(ctx, n.rpc, n.brokers().Targets())
	for _, id := range slices.Sorted(maps.Keys(certificates)) {
		leaf, err := x509.ParseCertificate(certificates[id])
		if err != nil {
			return conf, fmt.Errorf("parse the certificate of %s: %w", id, err)
		}
		leaves = append(leaves, leaf)
		conf.RootCAs.AddCert(leaf)
		if node, _ := n.controller.Image().NodeByID(ids.NodeID(id)); node.NativeAddr != "" {
			conf.Addrs = append(conf.Addrs, node.NativeAddr)
		}
	}
	if len(leaves) == 0 {
		return conf, errors.New("this page requires a native listener, and no running broker has one: set quic_bind")
	}
	for _, name := range leaves[0].DNSNames {
		conf.ServerName = strings.Replace(name, "*", "felix", 1)
		if !slices.ContainsFunc(leaves, func(c *x509.Certificate) bool { return c.VerifyHostname(conf.ServerName) != nil }) {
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
