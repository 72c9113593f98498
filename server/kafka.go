package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/kafkaproto"
)

func (n *Node) bindKafka(ctx context.Context) (net.Listener, error) {
	if n.config.Kafka.Listen == "" {
		return nil, nil
	}
	ln, err := listen(ctx, n.config.Kafka.Listen)
	if err != nil {
		return nil, listenError("Kafka clients", "kafka-listen", err)
	}
	n.addrs.Kafka = ln.Addr().String()
	return ln, nil
}

// advertisedKafkaAddr returns the address for Metadata responses, or "" and 0 if the Kafka listener is disabled.
func (n *Node) advertisedKafkaAddr() (host string, port int32, err error) {
	addr := cmp.Or(n.config.Kafka.Advertise, n.addrs.Kafka)
	if addr == "" {
		return "", 0, nil
	}
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, fmt.Errorf("advertised address: %w", err)
	}
	number, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("advertised address %s: %w", addr, err)
	}
	return host, int32(number), nil
}

// serveKafka starts the Kafka protocol server on ln.
func (n *Node) serveKafka(ln net.Listener, now func() time.Time) error {
	k := &n.config.Kafka
	opts := kafkaproto.Options{
		Memory: n.memory,
		Broker: n.broker, Pool: n.pool, Logger: n.rootLogger, Registerer: n.registry, Groups: n.groups,
		DefaultNamespace: k.DefaultNamespace, AutoCreate: k.AutoCreateTopics,
		MaxConnections:           n.descriptors.kafkaConnections,
		MaxConnectionsPerAddress: cmp.Or(k.MaxConnectionsPerIP, -1),
		AuthTimeout:              k.AuthTimeout,
		MaxRequestBytes:          int(k.MaxRequestBytes),
		CommitTimeout:            n.config.QuorumTimeout,
		Now:                      now,
	}
	n.addClusterOptions(&opts)
	// As in Kafka, a purely anonymous listener offers no SASL, so it accepts neither passwords nor tokens.
	if k.AnonymousTenant == "" || len(k.PlainUsers) > 0 {
		opts.Verifier = &kafkaVerifier{
			image: n.controller.Image, static: newStaticVerifier(k.PlainUsers), tokens: n.verifiers.broker,
			bindCertificates: k.TLS && n.config.TLS.BindSubject,
		}
	}
	if k.AnonymousTenant != "" {
		opts.Anonymous = &kafkaproto.Caller{
			Tenant: k.AnonymousTenant, Principal: "anonymous", ManagesCluster: k.AnonymousAdmin,
		}
	}
	if k.TLS {
		conf, err := n.clientTLS(now)
		if err != nil {
			return err
		}
		opts.TLSConfig, opts.BindCertificates = conf, n.config.TLS.BindSubject
	}
	server, err := kafkaproto.New(opts)
	if err != nil {
		return fmt.Errorf("create Kafka listener: %w", err)
	}
	n.kafka = server
	n.wg.Go(func() {
		if err := server.Serve(ln); !errors.Is(err, kafkaproto.ErrServerClosed) {
			n.failed <- fmt.Errorf("listen for Kafka clients: %w", err)
		}
	})
	return nil
}

// addClusterOptions connects the Kafka listener to the other nodes, if there are any.
func (n *Node) addClusterOptions(opts *kafkaproto.Options) {
	c := &n.config.Cluster
	if !c.Enabled() {
		return
	}
	opts.SyncMetadata, opts.Quorum = n.controller.Sync, n.describeQuorum
	opts.BrokerConfigs = map[string]string{
		"default.replication.factor": strconv.Itoa(c.DefaultReplicationFactor),
		"process.roles":              strings.Join(n.config.Roles, ","),
		"replica.lag.time.max.ms":    strconv.FormatInt(c.ReplicaLagTime.Milliseconds(), 10),
	}
}

func (n *Node) describeQuorum(ctx context.Context) (kafkaproto.Quorum, error) {
	err := n.controller.Sync(ctx)
	leadership, _ := n.controller.Leadership()
	q := kafkaproto.Quorum{Leader: leadership.Leader, Term: leadership.Term}
	for _, m := range n.controller.Members(ctx) {
		if m.Voter {
			q.Voters = append(q.Voters, m.ID)
		}
	}
	return q, err
}
