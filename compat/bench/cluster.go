package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

const (
	clusterNodes = 3
	// clusterTimeout limits each wait for a cluster to recover.
	clusterTimeout = 3 * time.Minute
	// clusterWarmUp is the minimum warm-up of three Kafka brokers, whose compilers share the CPUs.
	clusterWarmUp = 4 * time.Minute
)

// cluster is a long-lived Felix or Kafka cluster. It is not safe for concurrent use.
type cluster struct {
	*harness.Cluster
	dir       string
	brokerIDs []int32 // in the order of Nodes
	topics    int     // number of topics created so far
}

// clusters holds the clusters under comparison, and starts each on first use.
type clusters struct {
	nodes    int
	variants []variant
	running  map[string]*cluster // by variant name
}

// replicatedCluster compares three Felix nodes with three Kafka brokers. The scenarios that restart nodes run last,
// because a restarted JVM is no longer warm.
func (b *bench) replicatedCluster(ctx context.Context) {
	all := b.sharedClusters()
	b.replicatedThroughput(ctx, all)
	b.failover(ctx, all)
	b.stopSharedServers()
}

// newClusters returns clusters that last until the end of the current scope.
func (b *bench) newClusters(nodes int, variants ...variant) clusters {
	all := clusters{nodes, variants, map[string]*cluster{}}
	b.cleanup(func() error {
		clear(b.warmUps)
		return all.stop()
	})
	return all
}

// sharedClusters returns Kafka and Felix clusters that stay warm for later benchmarks. They replace the shared servers.
func (b *bench) sharedClusters() clusters {
	if b.clusters.running == nil {
		b.stopSharedServers()
		b.clusters = clusters{clusterNodes, []variant{kafkaVariant, felixVariant}, map[string]*cluster{}}
	}
	return b.clusters
}

func (all clusters) stop() (err error) {
	for _, c := range all.running {
		err = errors.Join(err, c.stop())
	}
	return err
}

// clusterComparison returns a comparison that passes each cluster to setUp. Variants whose names differ only after a
// comma share a cluster. All trials must leave all nodes running.
func (b *bench) clusterComparison(all clusters, cost string, setUp clusterSetUp) comparison {
	return comparison{variants: all.variants, cost: cost, setUp: func(ctx context.Context, v variant) (trial, error) {
		name, _, _ := strings.Cut(v.name, ",")
		if all.running[name] == nil {
			c, err := b.startCluster(ctx, v, all.nodes)
			if err != nil {
				return nil, err
			}
			all.running[name] = c
		}
		return setUp(ctx, v, all.running[name])
	}}
}

// clusterSetUp is a setUpFunc for a running cluster.
type clusterSetUp func(context.Context, variant, *cluster) (trial, error)

// clusterTrials returns a clusterSetUp for trials that need no preparation.
func clusterTrials(run func(context.Context, *cluster, time.Duration) (report.Figures, error)) clusterSetUp {
	return func(_ context.Context, _ variant, c *cluster) (trial, error) {
		return func(ctx context.Context, window time.Duration) (report.Figures, error) { return run(ctx, c, window) }, nil
	}
}

// clusterProperties returns the settings of the brokers in a Kafka cluster.
func clusterProperties(v variant) map[string]string {
	properties := server.KafkaTuning()
	maps.Copy(properties, map[string]string{
		"replica.socket.receive.buffer.bytes": "-1", "replica.fetch.max.bytes": "4194304",
		// Restore the preferred leaders between trials.
		"leader.imbalance.check.interval.seconds": "3",
	})
	if v.fastRetries {
		// By default, a transaction that closely follows another waits for 20 ms.
		properties["add.partitions.to.txn.retry.backoff.ms"] = "1"
	}
	return properties
}

func (b *bench) startCluster(ctx context.Context, v variant, nodes int) (*cluster, error) {
	dir, err := b.dir(v.Kind)
	if err == nil && v.Kind == server.Kafka {
		err = b.in.FetchKafka(ctx)
	}
	if err != nil {
		return nil, err
	}
	h, err := harness.StartCluster(ctx, harness.Kind(v.Kind), harness.ClusterOptions{
		Dir: dir, Nodes: nodes, NewSession: true, KafkaPeerTLS: true, KafkaProperties: clusterProperties(v),
		FelixBinary: cmp.Or(v.Binary, b.in.FelixBinary),
		FelixEnv:    append([]string{"FELIX_DURABLE_FSYNC_MODE=" + cmp.Or(v.Fsync, "periodic")}, v.Env...),
	})
	if err != nil {
		return nil, err
	}
	c := &cluster{Cluster: h, dir: dir, brokerIDs: make([]int32, nodes)}
	if v.zoned {
		if err := c.assignZones(ctx); err != nil {
			return nil, errors.Join(err, c.stop())
		}
	}
	err = c.await(ctx, "all brokers to register", func(m kadm.Metadata) bool {
		for _, broker := range m.Brokers {
			addr := net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
			c.brokerIDs[slices.Index(c.Addrs("kafka"), addr)] = broker.NodeID
		}
		return len(m.Brokers) == nodes
	})
	if err != nil {
		return nil, errors.Join(err, c.stop())
	}
	return c, nil
}

// assignZones restarts each Felix node in a zone that is named by its ID.
func (c *cluster) assignZones(ctx context.Context) error {
	for _, n := range c.Nodes {
		config, err := os.ReadFile(n.Config)
		if err != nil {
			return err
		}
		config = fmt.Appendf(config, "\nzone: %s\n", n.ID)
		if err := errors.Join(os.WriteFile(n.Config, config, 0o600), n.Restart(ctx)); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) stop() error { return errors.Join(c.Stop(), os.RemoveAll(c.dir)) }

// withClient calls f with an idempotent acks=all client that retries after 100 ms, the Java client's initial backoff.
func (c *cluster) withClient(ctx context.Context, f func(context.Context, *kgo.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, clusterTimeout)
	defer cancel()
	cl, err := newRetryingClient(100*time.Millisecond, c.Addrs("kafka")...)
	if err != nil {
		return err
	}
	defer cl.Close()
	return f(ctx, cl)
}

// newRetryingClient returns a client that retries after a fixed delay. Its records must name their partition.
func newRetryingClient(backoff time.Duration, addrs ...string) (*kgo.Client, error) {
	return kgo.NewClient(kgo.SeedBrokers(addrs...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.MaxBufferedRecords(1<<20),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.UnknownTopicRetries(-1),
		kgo.MetadataMinAge(backoff), kgo.RetryBackoffFn(func(int) time.Duration { return backoff }))
}

// await polls the metadata of all topics until done accepts it.
func (c *cluster) await(ctx context.Context, what string, done func(kadm.Metadata) bool) error {
	return c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error {
		for {
			m, err := kadm.NewClient(cl).Metadata(ctx)
			if err == nil && done(m) {
				return nil
			}
			if timeout := harness.Sleep(ctx, 110*time.Millisecond); timeout != nil {
				return fmt.Errorf("wait for %s: %w", what, errors.Join(timeout, err))
			}
		}
	})
}

// awaitInSync waits until every partition of topic has its preferred leader and n in-sync replicas.
func (c *cluster) awaitInSync(ctx context.Context, topic string, n int) error {
	return c.await(ctx, fmt.Sprintf("%d in-sync replicas", n), func(m kadm.Metadata) bool {
		for _, p := range m.Topics[topic].Partitions {
			if len(p.ISR) != n || p.Leader != p.Replicas[0] {
				return false
			}
		}
		return len(m.Topics[topic].Partitions) > 0
	})
}

// createTopic creates a topic with replicas on the first three nodes and returns its name. Only the first leaders nodes
// lead its partitions.
func (c *cluster) createTopic(ctx context.Context, partitions, leaders int) (string, error) {
	return c.createTopicWith(ctx, partitions, leaders, min(clusterNodes, len(c.Nodes)), nil)
}

// createTopicWith is like createTopic, with the given replication factor and configs.
func (c *cluster) createTopicWith(
	ctx context.Context, partitions, leaders, factor int, configs map[string]string,
) (string, error) {
	c.topics++
	t := kmsg.CreateTopicsRequestTopic{Topic: "bench" + strconv.Itoa(c.topics), NumPartitions: -1, ReplicationFactor: -1}
	for p := range partitions {
		replicas := slices.Concat(c.brokerIDs[p%leaders:max(factor, leaders)], c.brokerIDs[:p%leaders])[:factor]
		t.ReplicaAssignment = append(t.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(p), Replicas: replicas})
	}
	for name, value := range configs {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, t)
	return t.Topic, c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error {
		resp, err := req.RequestWith(ctx, cl)
		if err != nil {
			return err
		}
		if err := kerr.ErrorForCode(resp.Topics[0].ErrorCode); err != nil {
			return fmt.Errorf("create topic: %w", err)
		}
		return c.awaitInSync(ctx, t.Topic, factor)
	})
}

// createNonEmptyTopic creates a topic with one record in each partition, so that every log has files.
func (c *cluster) createNonEmptyTopic(ctx context.Context, partitions int) (string, error) {
	name, err := c.createTopic(ctx, partitions, clusterNodes)
	if err != nil {
		return "", err
	}
	return name, c.produceToAll(ctx, name, partitions)
}

// withTopic calls f with a temporary topic. See createTopic.
func (c *cluster) withTopic(ctx context.Context, partitions, leaders int, f func(topic string) error) error {
	name, err := c.createTopic(ctx, partitions, leaders)
	if err != nil {
		return err
	}
	return errors.Join(f(name), c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error {
		_, err := kadm.NewClient(cl).DeleteTopic(ctx, name)
		return errors.Join(err, harness.Sleep(ctx, time.Second)) // the nodes delete the files in the background
	}))
}

// produceToAll writes one record to every partition with a new client.
func (c *cluster) produceToAll(ctx context.Context, topic string, partitions int) error {
	return c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error { return writeToAll(ctx, cl, topic, partitions) })
}

func writeToAll(ctx context.Context, cl *kgo.Client, topic string, partitions int) error {
	records := make([]*kgo.Record, partitions)
	for p := range records {
		records[p] = &kgo.Record{Topic: topic, Partition: int32(p), Value: make([]byte, 256)}
	}
	return cl.ProduceSync(ctx, records...).FirstErr()
}

// loadCluster runs a client process and measures the CPU time of all nodes.
func (b *bench) loadCluster(ctx context.Context, c *cluster, spec load.Spec) (*load.Result, error) {
	spec.Broker, spec.ServerPID = c.Nodes[0].Addr(), c.Nodes[0].PID()
	for _, n := range c.Nodes[1:] {
		spec.PeerPIDs = append(spec.PeerPIDs, n.PID())
	}
	return b.runClient(ctx, c.Nodes[0].ListenerAddr("metrics"), spec, func() {})
}
