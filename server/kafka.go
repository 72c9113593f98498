package server

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/kafkaproto"
)

// serveKafka starts the Kafka protocol server on the bound listeners.
func (n *Node) serveKafka(now func() time.Time) (err error) {
	k := &n.config.Kafka
	opts := kafkaproto.Options{
		Memory: n.memory, Audit: n.audit, CallerOf: callerOf, MaxSessionLifetime: k.MaxSessionLifetime,
		Broker: n.broker, Pool: n.pool, Logger: n.rootLogger, Registerer: n.registry, Groups: n.groups,
		DefaultNamespace: k.DefaultNamespace, AutoCreate: k.AutoCreateTopics, Transactions: n.txns,
		MaxConnections:           n.descriptors.kafkaConnections,
		MaxConnectionsPerAddress: cmp.Or(k.MaxConnectionsPerIP, -1),
		AuthTimeout:              k.AuthTimeout,
		MaxRequestBytes:          int(k.MaxRequestBytes),
		CommitTimeout:            n.config.QuorumTimeout,
		Now:                      now,
	}
	n.addClusterOptions(&opts)
	security := make([]kafkaproto.Listener, len(n.kafkaListeners))
	for i, l := range n.kafkaListeners {
		if security[i], err = n.kafkaSecurity(l.KafkaListener, now); err != nil {
			return err
		}
	}
	opts.Listener = security[0]
	if n.kafka, err = kafkaproto.New(opts); err != nil {
		return fmt.Errorf("create Kafka listener: %w", err)
	}
	for i, l := range n.kafkaListeners {
		n.wg.Go(func() { n.acceptKafka(l.socket, security[i]) })
	}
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
		"process.roles":           strings.Join(n.config.Roles, ","),
		"replica.lag.time.max.ms": strconv.FormatInt(c.ReplicaLagTime.Milliseconds(), 10),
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
