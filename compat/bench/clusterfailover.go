package main

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

const (
	failoverPartitions = 1000
	stallColumn        = "stall ms"
)

// pacedProducer writes recordsPerTick records of 1,000 bytes every 10 ms, to each partition in turn.
type pacedProducer struct {
	topic          string
	partitions     int
	recordsPerTick int
}

// runDuring produces until f returns. It returns the longest time that a record waited for its acknowledgement, or an
// error if any record failed.
func (p pacedProducer) runDuring(ctx context.Context, c *cluster, f func() error) (stall time.Duration, err error) {
	var failure error
	acknowledged := func(r *kgo.Record, err error) { // franz-go runs callbacks one at a time
		stall, failure = max(stall, time.Since(r.Timestamp)), cmp.Or(failure, err)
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

// failover measures the write stall after a node is killed. Successive trials kill successive nodes.
func (b *bench) failover(ctx context.Context, all clusters) {
	s := b.newScenario("cluster", "failover/killed-leader", "Longest wait of a 1,000 records/s producer after SIGKILL. "+
		"1,000 partitions, 3 replicas, franz-go with a 100 ms retry backoff.", stallColumn)
	c := b.clusterComparison(all, "", func(ctx context.Context, v variant, c *cluster) (trial, error) {
		topic, err := c.createNonEmptyTopic(ctx, failoverPartitions)
		return func(ctx context.Context, _ time.Duration) (report.Figures, error) {
			stall, err := killLeader(ctx, c, c.Nodes[len(s.Trials[v.name])%clusterNodes], topic)
			return report.Figures{stallColumn: float64(stall.Milliseconds())},
				errors.Join(err, c.awaitInSync(ctx, topic, clusterNodes))
		}, err
	})
	c.reuseWarmUp = true
	b.compare(ctx, s, c)
	if s != nil {
		s.Compare("felix", "kafka", report.Lower("write stall", stallColumn))
	}
}

func killLeader(ctx context.Context, c *cluster, n *harness.Node, topic string) (time.Duration, error) {
	p := pacedProducer{topic: topic, partitions: failoverPartitions, recordsPerTick: 10}
	stall, err := p.runDuring(ctx, c, func() error {
		return errors.Join(harness.Sleep(ctx, time.Second), n.Kill(), harness.Sleep(ctx, 2*time.Second))
	})
	return stall, errors.Join(err, n.Restart(ctx))
}

func nodeMetric(ctx context.Context, n *harness.Node, name string) (float64, error) {
	return metric(ctx, &server.Server{Metrics: n.ListenerAddr("metrics")}, name)
}
