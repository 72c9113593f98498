package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
)

// testServer is the subset of harness.Server that a cluster also provides.
type testServer interface {
	Kind() harness.Kind
	Addr() string
	PID() int
	Kill() error
	Restart(ctx context.Context) error
	Stop() error
}

// startServer starts the server or cluster that PEER and PEER_NODES select, and returns its Kafka addresses.
func startServer(ctx context.Context) (testServer, []string, error) {
	p, err := harness.FromEnv(harness.Options{})
	if err != nil {
		return nil, nil, err
	}
	setting := os.Getenv("PEER_NODES")
	if setting == "" {
		err := p.Start(ctx)
		return p, []string{p.Addr()}, err
	}
	nodes, err := strconv.Atoi(setting)
	if err := errors.Join(err, p.Stop()); err != nil {
		return nil, nil, fmt.Errorf("PEER_NODES: %w", err)
	}
	c, err := startCluster(ctx, p.Kind(), nodes)
	if err != nil {
		return nil, nil, err
	}
	return c, c.Addrs("kafka"), nil
}

// clusterServer presents a cluster as one server, whose address is that of the first node.
type clusterServer struct{ *harness.Cluster }

func startCluster(ctx context.Context, kind harness.Kind, nodes int) (clusterServer, error) {
	cluster, err := harness.StartCluster(ctx, kind, harness.ClusterOptions{
		Nodes: nodes, FelixEnv: harness.FastFelixEnv(),
		KafkaProperties: map[string]string{"leader.imbalance.check.interval.seconds": "2", "log.cleaner.backoff.ms": "200"},
	})
	c := clusterServer{cluster}
	if err == nil {
		if err = c.awaitHealthy(ctx); err != nil {
			err = errors.Join(err, c.Stop())
		}
	}
	return c, err
}

func (c clusterServer) Kind() harness.Kind { return c.Cluster.Kind }
func (c clusterServer) Addr() string       { return c.Nodes[0].Addr() }
func (c clusterServer) PID() int           { return c.Nodes[0].PID() }
func (c clusterServer) Kill() error        { return c.Nodes[0].Kill() }

// Restart kills and restarts one node after the other, so that every leader and coordinator fails over.
func (c clusterServer) Restart(ctx context.Context) error {
	for _, n := range c.Nodes {
		if err := errors.Join(n.Kill(), n.Restart(ctx), c.awaitHealthy(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// awaitHealthy waits until every partition is fully replicated and led by its preferred replica.
func (c clusterServer) awaitHealthy(ctx context.Context) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(c.Addr()), kgo.MetadataMinAge(10*time.Millisecond))
	if err != nil {
		return err
	}
	defer cl.Close()
	for {
		m, err := kadm.NewClient(cl).Metadata(ctx)
		m.Topics.EachPartition(func(p kadm.PartitionDetail) {
			growing := m.Topics[p.Topic].IsInternal && len(p.ISR) < min(3, len(c.Nodes))
			if growing || len(p.ISR) < len(p.Replicas) || slices.Index(p.Replicas, p.Leader) != 0 {
				err = fmt.Errorf("unhealthy partition: %+v", p)
			}
		})
		if err == nil && len(m.Brokers) == len(c.Nodes) {
			return nil
		}
		if stopped := harness.Sleep(ctx, 50*time.Millisecond); stopped != nil {
			return errors.Join(stopped, err)
		}
	}
}
