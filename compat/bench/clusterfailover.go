package main

import (
	"cmp"
	"context"
	"errors"
	"os/exec"
	"runtime"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

const (
	failoverPartitions  = 1000
	reconnectPartitions = 100
	stallColumn         = "stall ms"
	// killedLeader is the only disruption that is measured for Kafka. Kafka detects a pause with the same timeout, and a
	// restart would mainly measure a cold JVM that competes with the other brokers for the CPUs.
	killedLeader = "killed-leader"
)

// pacedProducer writes recordsPerTick records of 1,000 bytes every 10 ms, to each partition in turn.
type pacedProducer struct {
	topic          string
	partitions     int
	recordsPerTick int
	latencies      *hist.Hist // receives the wait of each record, unless it is nil
}

// runDuring produces until f returns. It returns the longest time that a record waited for its acknowledgement, or an
// error if any record failed.
func (p pacedProducer) runDuring(ctx context.Context, c *cluster, f func() error) (stall time.Duration, err error) {
	var failure error
	acknowledged := func(r *kgo.Record, err error) { // franz-go runs callbacks one at a time
		stall, failure = max(stall, time.Since(r.Timestamp)), cmp.Or(failure, err)
		if p.latencies != nil {
			p.latencies.Add(time.Since(r.Timestamp))
		}
	}
	err = c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error {
		done := make(chan error, 1)
		go func() { done <- f() }()
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		value := make([]byte, 1000)
		for n := 0; ; {
			select {
			case err := <-done:
				return errors.Join(err, cl.Flush(ctx))
			case now := <-tick.C:
				for end := n + p.recordsPerTick; n < end; n++ {
					r := &kgo.Record{Topic: p.topic, Partition: int32(n % p.partitions), Value: value, Timestamp: now}
					cl.Produce(ctx, r, acknowledged)
				}
			}
		}
	})
	if err != nil {
		return 0, err
	}
	return stall, failure
}

// disruption is a failover scenario. run disrupts a node and returns the time for which writes stalled.
type disruption struct {
	name, workload string
	maxStall       time.Duration
	run            func(ctx context.Context, c *cluster, n *harness.Node, topic string) (time.Duration, error)
}

var disruptions = []disruption{
	{"paused-leader", "Time from SIGSTOP until a new client has written to every partition.", 2 * time.Second, pauseLeader},
	{killedLeader, "Longest wait of a 1,000 records/s producer after SIGKILL.", 2 * time.Second, killLeader},
	{
		"rolling-restart", "Longest wait of a 1,000 records/s producer from SIGTERM until the node leads again.",
		300 * time.Millisecond, restartLeader,
	},
}

// failover measures each disruption. Successive trials disrupt successive nodes.
func (b *bench) failover(ctx context.Context, all clusters) {
	topics := map[*cluster]string{}
	for _, d := range disruptions {
		s := b.newScenario("cluster", "failover/"+d.name,
			d.workload+" 1,000 partitions, 3 replicas, franz-go with a 100 ms retry backoff.", stallColumn)
		if s == nil {
			continue
		}
		c := b.clusterComparison(all, "", func(ctx context.Context, v variant, c *cluster) (_ trial, err error) {
			if topics[c] == "" {
				topics[c], err = c.createNonEmptyTopic(ctx, failoverPartitions)
			}
			return func(ctx context.Context, _ time.Duration) (report.Figures, error) {
				stall, err := d.run(ctx, c, c.Nodes[len(s.Trials[v.name])%clusterNodes], topics[c])
				return report.Figures{stallColumn: float64(stall.Milliseconds())},
					errors.Join(err, c.awaitInSync(ctx, topics[c], clusterNodes))
			}, err
		})
		c.reuseWarmUp = true
		if d.name != killedLeader {
			c.variants = []variant{felixVariant}
		}
		b.compare(ctx, s, c)
		d.checkTargets(s)
	}
}

func (d disruption) checkTargets(s *report.Scenario) {
	if !s.Has("felix", stallColumn) {
		return
	}
	_, worst := s.Spread("felix", stallColumn)
	s.AtMost("worst stall ms", worst, float64(d.maxStall.Milliseconds()))
	if d.name == killedLeader {
		s.AtMost("median stall ms", s.Median("felix", stallColumn), 1000)
		s.Compare("felix", "kafka", report.Lower("write stall", stallColumn, 0.2))
	}
}

func pauseLeader(ctx context.Context, c *cluster, n *harness.Node, topic string) (time.Duration, error) {
	start := time.Now()
	err := c.whilePaused(n, func() error { return c.produceToAll(ctx, topic, failoverPartitions) })
	// The resumed node briefly serves its old metadata, in which it appears to have recovered already.
	return time.Since(start), errors.Join(err, harness.Sleep(ctx, time.Second))
}

func killLeader(ctx context.Context, c *cluster, n *harness.Node, topic string) (time.Duration, error) {
	p := pacedProducer{topic: topic, partitions: failoverPartitions, recordsPerTick: 10}
	stall, err := p.runDuring(ctx, c, func() error {
		return errors.Join(harness.Sleep(ctx, time.Second), n.Kill(), harness.Sleep(ctx, 2*time.Second))
	})
	return stall, errors.Join(err, n.Restart(ctx))
}

func restartLeader(ctx context.Context, c *cluster, n *harness.Node, topic string) (time.Duration, error) {
	p := pacedProducer{topic: topic, partitions: failoverPartitions, recordsPerTick: 10}
	return p.runDuring(ctx, c, func() error {
		return errors.Join(harness.Sleep(ctx, time.Second), n.Restart(ctx), c.awaitInSync(ctx, topic, clusterNodes))
	})
}

// reconnectStorm compares the failover of a node that has few clients with that of one that has a thousand.
func (b *bench) reconnectStorm(ctx context.Context, all clusters) {
	const few, elections = "stall with 10 ms", "controller elections"
	s := b.newScenario("cluster", "reconnect", "Longest wait of a 1,000 records/s producer after SIGKILL, beside 1,000 "+
		"or 10 other clients that each write one record per second to the killed node. That node does not lead the "+
		"controllers. 100 partitions, 3 replicas.", stallColumn, few, elections)
	c := b.clusterComparison(all, "", func(ctx context.Context, _ variant, c *cluster) (trial, error) {
		topic, err := c.createNonEmptyTopic(ctx, reconnectPartitions)
		return func(ctx context.Context, _ time.Duration) (report.Figures, error) {
			f := report.Figures{}
			for column, clients := range map[string]int{few: 10, stallColumn: 1000} {
				stall, terms, err := c.killWithClients(ctx, topic, clients)
				if err != nil {
					return nil, err
				}
				f[column], f[elections] = float64(stall.Milliseconds()), f[elections]+terms
			}
			return f, nil
		}, err
	})
	c.variants = []variant{felixVariant}
	b.compare(ctx, s, c)
	if s != nil && s.Has("felix", stallColumn) {
		_, most := s.Spread("felix", elections)
		s.AtMost(elections, most, 0)
		s.AtMost("stall relative to 10 clients", s.Median("felix", stallColumn)/s.Median("felix", few), 2)
	}
}

// killWithClients kills a node that does not lead the controllers while the given number of clients write to it. It
// returns the stall of a separate producer, and by how much the controllers' term has risen.
func (c *cluster) killWithClients(ctx context.Context, topic string, clients int) (time.Duration, float64, error) {
	const term = "felix_meta_raft_term"
	victim := 0
	if leads, err := nodeMetric(ctx, c.Nodes[0], "felix_meta_raft_is_leader"); err != nil {
		return 0, 0, err
	} else if leads == 1 {
		victim = 1
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	var writers errgroup.Group
	var connected sync.WaitGroup
	for i := range clients {
		connected.Add(1)
		// createTopic assigns the leaders in turn, so the victim leads every third partition.
		partition := int32(victim + clusterNodes*(i%(reconnectPartitions/clusterNodes)))
		writers.Go(func() error { return c.writeSlowly(running, topic, partition, sync.OnceFunc(connected.Done)) })
		_ = harness.Sleep(ctx, time.Second/time.Duration(clients)) // spreads their writes over the second
	}
	connected.Wait()
	n, witness := c.Nodes[victim], c.Nodes[clusterNodes-1]
	before, beforeErr := nodeMetric(ctx, witness, term)
	p := pacedProducer{topic: topic, partitions: reconnectPartitions, recordsPerTick: 10}
	stall, err := p.runDuring(ctx, c, func() error {
		return errors.Join(harness.Sleep(ctx, time.Second), n.Kill(), harness.Sleep(ctx, 4*time.Second))
	})
	stop()
	err = errors.Join(beforeErr, err, writers.Wait())
	after, afterErr := nodeMetric(ctx, witness, term)
	return stall, after - before, errors.Join(err, afterErr, n.Restart(ctx), c.awaitInSync(ctx, topic, clusterNodes))
}

// writeSlowly writes one record per second with a new client until ctx is done. It calls started after each attempt.
func (c *cluster) writeSlowly(ctx context.Context, topic string, partition int32, started func()) error {
	defer started()
	return c.withClient(context.WithoutCancel(ctx), func(writing context.Context, cl *kgo.Client) (err error) {
		for err == nil && ctx.Err() == nil {
			err = cl.ProduceSync(writing, &kgo.Record{Topic: topic, Partition: partition}).FirstErr()
			started()
			_ = harness.Sleep(ctx, time.Second) // the loop checks ctx
		}
		return err
	})
}

func nodeMetric(ctx context.Context, n *harness.Node, name string) (float64, error) {
	return metric(ctx, &server.Server{Metrics: n.ListenerAddr("metrics")}, name)
}

// saturatedCluster counts the leader elections of a healthy Felix cluster while producers and busy loops use all CPUs.
func (b *bench) saturatedCluster(ctx context.Context) {
	s := b.newScenario("cluster-saturated", "elections",
		"1,000 partitions, 3 replicas, the throughput workload and two busy loops per CPU.", "elections", "seconds")
	b.measureFelixCluster(ctx, s, func(ctx context.Context, c *cluster) (report.Figures, error) {
		watched, err := c.createNonEmptyTopic(ctx, failoverPartitions)
		start := time.Now()
		running, stop := context.WithTimeout(ctx, time.Duration(b.seconds*float64(time.Second)))
		defer stop()
		for range 2 * runtime.NumCPU() {
			go func() { _ = exec.CommandContext(running, "sha256sum", "/dev/zero").Run() }()
		}
		for err == nil && running.Err() == nil {
			err = c.withTopic(ctx, replicatedPartitions, clusterNodes, func(topic string) error {
				_, err := b.loadCluster(ctx, c, replicatedSpec(topic, 500e6))
				return err
			})
		}
		f := report.Figures{"seconds": time.Since(start).Seconds()}
		return f, errors.Join(err, c.await(ctx, "leader epochs", func(m kadm.Metadata) bool {
			for _, p := range m.Topics[watched].Partitions {
				f["elections"] += float64(p.LeaderEpoch) // epochs start at 0
			}
			return true
		}))
	})
	if s != nil && s.Has("felix", "elections") {
		s.AtMost("leader elections", s.Median("felix", "elections"), 0)
	}
}
