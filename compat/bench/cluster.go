package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"syscall"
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
)

// cluster is a long-lived Felix or Kafka cluster. It is not safe for concurrent use.
type cluster struct {
	*harness.Cluster
	dir        string
	brokerIDs  []int32 // in the order of Nodes
	topics     int     // number of topics created so far
	pausedAddr string  // Kafka address of the paused node, if any
}

// clusters holds the clusters under comparison.
type clusters map[server.Kind]*cluster

// replicatedCluster compares three Felix nodes with three Kafka brokers. The scenarios that restart nodes run last,
// because a restarted JVM is no longer warm.
func (b *bench) replicatedCluster(ctx context.Context) error {
	return b.withClusters(ctx, clusterNodes, func(all clusters) error {
		return errors.Join(b.replicatedThroughput(ctx, all), b.pausedFollower(ctx, all), b.replicatedLatency(ctx, all),
			b.failover(ctx, all))
	})
}

// withClusters calls f with a temporary cluster of each selected kind.
func (b *bench) withClusters(ctx context.Context, nodes int, f func(clusters) error) (err error) {
	all := clusters{}
	defer func() {
		for _, c := range all {
			err = errors.Join(err, c.stop())
		}
	}()
	for _, k := range []server.Kind{server.Kafka, server.Felix} {
		if b.has(k) {
			c, err := b.startCluster(ctx, k, nodes)
			if err != nil {
				return err
			}
			all[k] = c
		}
	}
	return f(all)
}

// compareClusters runs the trials of s, alternating between the clusters.
func (b *bench) compareClusters(
	ctx context.Context, s *report.Scenario, all clusters, trial clusterTrial,
) error {
	s.Warm = !b.quick && b.only == "" // later scenarios rely on the warm-up of the first
	return b.interleave(ctx, s, []server.Kind{server.Kafka, server.Felix},
		func(ctx context.Context, k server.Kind) (report.Figures, error) { return trial(ctx, all[k]) })
}

// clusterTrial runs one trial and leaves all nodes running.
type clusterTrial func(context.Context, *cluster) (report.Figures, error)

// ratioToKafka returns Felix's median of a column divided by Kafka's, and whether both were measured.
func ratioToKafka(s *report.Scenario, column string) (float64, bool) {
	kafka, felix := string(server.Kafka), string(server.Felix)
	return s.Median(felix, column) / s.Median(kafka, column), s.Has(felix, column) && s.Has(kafka, column)
}

func (b *bench) startCluster(ctx context.Context, k server.Kind, nodes int) (*cluster, error) {
	dir, err := b.dir(k)
	if err != nil {
		return nil, err
	}
	h, err := harness.StartCluster(ctx, harness.Kind(k), harness.ClusterOptions{
		Dir: dir, Nodes: nodes, NewSession: true, FelixBinary: b.in.FelixBinary, KafkaPeerTLS: true,
		KafkaProperties: map[string]string{
			// Free the disk space of a trial's topic promptly, let the kernel size the socket buffers, and restore
			// the preferred leaders between trials.
			"log.segment.delete.delay.ms": "100", "log.initial.task.delay.ms": "100",
			"socket.send.buffer.bytes": "-1", "socket.receive.buffer.bytes": "-1",
			"replica.socket.receive.buffer.bytes": "-1", "replica.fetch.max.bytes": "4194304",
			"leader.imbalance.check.interval.seconds": "3",
			// By default, a transaction that closely follows another waits for 20 ms.
			"add.partitions.to.txn.retry.backoff.ms": "1",
		},
	})
	if err != nil {
		return nil, err
	}
	c := &cluster{Cluster: h, dir: dir, brokerIDs: make([]int32, nodes)}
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

func (c *cluster) stop() error { return errors.Join(c.Stop(), os.RemoveAll(c.dir)) }

// withClient calls f with an idempotent acks=all client that retries after 100 ms, the Java client's initial backoff.
func (c *cluster) withClient(ctx context.Context, f func(context.Context, *kgo.Client) error) error {
	const backoff = 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, clusterTimeout)
	defer cancel()
	cl, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs("kafka")...), load.DialExcept(c.pausedAddr),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.MaxBufferedRecords(1<<20),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.UnknownTopicRetries(-1),
		kgo.MetadataMinAge(backoff), kgo.RetryBackoffFn(func(int) time.Duration { return backoff }))
	if err != nil {
		return err
	}
	defer cl.Close()
	return f(ctx, cl)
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
	c.topics++
	factor := min(clusterNodes, len(c.Nodes))
	t := kmsg.CreateTopicsRequestTopic{Topic: topic + strconv.Itoa(c.topics), NumPartitions: -1, ReplicationFactor: -1}
	for p := range partitions {
		replicas := slices.Concat(c.brokerIDs[p%leaders:factor], c.brokerIDs[:p%leaders])
		t.ReplicaAssignment = append(t.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(p), Replicas: replicas})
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
	records := make([]*kgo.Record, partitions)
	for p := range records {
		records[p] = &kgo.Record{Topic: topic, Partition: int32(p), Value: make([]byte, 256)}
	}
	return c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error {
		return cl.ProduceSync(ctx, records...).FirstErr()
	})
}

// whilePaused calls f while a node is stopped with SIGSTOP.
func (c *cluster) whilePaused(n *harness.Node, f func() error) error {
	if err := n.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	c.pausedAddr = n.Addr()
	defer func() { c.pausedAddr = "" }()
	return errors.Join(f(), n.Signal(syscall.SIGCONT))
}

// loadCluster runs a client process and measures the CPU time of all nodes.
func (b *bench) loadCluster(ctx context.Context, c *cluster, spec load.Spec) (*load.Result, error) {
	spec.Broker, spec.ServerPID, spec.Unreachable = c.Nodes[0].Addr(), c.Nodes[0].PID(), c.pausedAddr
	for _, n := range c.Nodes[1:] {
		spec.PeerPIDs = append(spec.PeerPIDs, n.PID())
	}
	return b.runClient(ctx, c.Nodes[0].ListenerAddr("metrics"), spec, func() {})
}
