package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const (
	writableColumn = "last writable ms"
	healthyColumn  = "same write without a fault ms"
	readyColumn    = "restart until ready ms"
	inSyncColumn   = "restart until in sync ms"
)

// manyReplicatedPartitions measures the failover and the restart of a killed node.
func (b *bench) manyReplicatedPartitions(ctx context.Context) {
	partitions := pick(b, 100, 5000)
	all, topics := b.newClusters(clusterNodes, felixVariant), map[*cluster]string{}
	for _, role := range []string{"follower", "leader"} {
		s := b.newScenario("cluster-partitions", "5000/controller-"+role, "5,000 partitions with 3 replicas, each written "+
			"just before SIGKILL of a node that is the controllers' "+role+". Time until a connected franz-go client with "+
			"a 100 ms retry backoff has written to every partition again. The node is restarted 3 s later.",
			writableColumn, healthyColumn, readyColumn, inSyncColumn)
		if s == nil {
			continue
		}
		b.compare(ctx, s, b.clusterComparison(all, "", func(ctx context.Context, _ variant, c *cluster) (_ trial, err error) {
			if topics[c] == "" {
				topics[c], err = c.createNonEmptyTopic(ctx, partitions)
			}
			return func(ctx context.Context, _ time.Duration) (report.Figures, error) {
				for i, n := range c.Nodes {
					leads, err := nodeMetric(ctx, n, "felix_meta_raft_is_leader")
					if err == nil && (leads == 1) == (role == "leader") {
						return b.killAndRestart(ctx, c, i, topics[c], partitions)
					}
				}
				return nil, errors.New("no node is the controllers' " + role)
			}, err
		}))
		s.Compare("felix", "baseline",
			report.Lower("restart", readyColumn), report.Lower("restart until in sync", inSyncColumn))
		if s.Has("felix", writableColumn) {
			s.Notes = append(s.Notes, fmt.Sprintf(
				"all writable after %.1f s; the node is ready after %.1f s, and in sync after %.1f s",
				s.Median("felix", writableColumn)/1000, s.Median("felix", readyColumn)/1000, s.Median("felix", inSyncColumn)/1000,
			))
		}
	}
}

func (b *bench) killAndRestart(
	ctx context.Context, c *cluster, victim int, topic string, partitions int,
) (report.Figures, error) {
	f, n, start := report.Figures{}, c.Nodes[victim], time.Now()
	record := func(column string, err error) error {
		f[column] = float64(time.Since(start).Milliseconds())
		return err
	}
	err := c.withClient(ctx, func(ctx context.Context, cl *kgo.Client) error {
		// The pause lets the nodes sync the first write.
		if err := errors.Join(writeToAll(ctx, cl, topic, partitions), harness.Sleep(ctx, 3*time.Second)); err != nil {
			return err
		}
		start = time.Now()
		if err := record(healthyColumn, writeToAll(ctx, cl, topic, partitions)); err != nil {
			return err
		}
		profiled := b.startProfile(ctx, c.Nodes[(victim+1)%clusterNodes].ListenerAddr("metrics"))
		start = time.Now()
		return errors.Join(n.Kill(), record(writableColumn, writeToAll(ctx, cl, topic, partitions)), profiled())
	})
	if err := errors.Join(err, harness.Sleep(ctx, 3*time.Second)); err != nil {
		return nil, err
	}
	start = time.Now()
	if err := record(readyColumn, n.Restart(ctx)); err != nil {
		return nil, err
	}
	err = record(inSyncColumn, c.await(ctx, "all replicas to be in sync", func(m kadm.Metadata) bool {
		for _, p := range m.Topics[topic].Partitions {
			if len(p.ISR) < clusterNodes {
				return false
			}
		}
		return len(m.Topics[topic].Partitions) > 0
	}))
	return f, errors.Join(err, c.awaitInSync(ctx, topic, clusterNodes))
}
