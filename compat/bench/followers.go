package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const (
	failoverColumn = "failover ms"
	failbackColumn = "failback pause ms"
	standbyColumn  = "standby keys"
	// exitColumn is the part of the failover in which the kernel frees the memory. It closes the sockets afterwards.
	exitColumn = "process exit ms"
	// cacheHits identifies the leader of a cache, because followers serve no reads.
	cacheHits = "felix_cache_hits_total"
)

var zonedVariant = variant{name: "felix", Config: felixVariant.Config, zoned: true}

// followers measures fetching from followers and their standby cache indexes, on three nodes in three zones.
func (b *bench) followers(ctx context.Context) {
	b.scoped(ctx, func(ctx context.Context) {
		all := b.newClusters(clusterNodes, zonedVariant)
		b.followerLatency(ctx, all)
	})
	b.standbyFailover(ctx)
}

func (b *bench) followerLatency(ctx context.Context, all clusters) {
	s := b.newScenario("followers", "latency", "franz-go, idempotent acks=all, 3 replicas, 1 partition, 1 KiB records at "+
		"1,000/s, open loop, linger 0. The consumer is in the zone of the leader or of a follower.", latencyColumns...)
	if s == nil {
		return
	}
	leader, follower := zonedVariant.named("felix, leader"), zonedVariant.named("felix, follower")
	all.variants = []variant{leader, follower}
	setUp := func(ctx context.Context, v variant, c *cluster) (trial, error) {
		spec := load.Spec{
			Kind: load.Latency, Partitions: 1, RecordBytes: 1024, Consumers: 1, Rate: 1000,
			Rack: c.Nodes[0].ID, // the first node leads the first partition
		}
		if v.name == leader.name || v.name == baselineName(leader.name) {
			return b.loadTrials(spec, loadFigures)(ctx, v, c)
		}
		spec.Rack = c.Nodes[1].ID
		run, err := b.loadTrials(spec, loadFigures)(ctx, v, c)
		return requireFollowerFetches(c.Nodes[1], run), err
	}
	b.compare(ctx, s, b.clusterComparison(all, "core-s/Mrec", setUp))
	s.Compare(follower.name, leader.name, report.Lower("p99", "e2e p99 ms"))
}

// requireFollowerFetches makes a trial fail if n served fewer bytes as a follower than the trial measured.
func requireFollowerFetches(n *harness.Node, run trial) trial {
	const served = "felix_kafka_follower_fetch_bytes_total"
	return func(ctx context.Context, window time.Duration) (report.Figures, error) {
		before, beforeErr := nodeMetric(ctx, n, served)
		f, runErr := run(ctx, window)
		after, err := nodeMetric(ctx, n, served)
		if err := errors.Join(beforeErr, runErr, err); err != nil {
			return nil, err
		}
		if want := 1e6 * f["MB/s"] * f["seconds"]; after-before < want {
			return nil, fmt.Errorf("the follower served %.0f of %.0f bytes", after-before, want)
		}
		return f, nil
	}
}

func (b *bench) standbyFailover(ctx context.Context) {
	fullKeys := pick(b, 20_000, 2_000_000)
	s := b.newScenario("followers", "cache-failover", fmt.Sprintf("A durable Quorum cache with one shard, 3 replicas, "+
		"keys of 12 B and empty values. The full cache has %d keys, and the empty one only the key that is read. Time "+
		"from SIGKILL of the leader until a get succeeds, and the longest get from its restart until it leads again.",
		fullKeys), failoverColumn, exitColumn, failbackColumn, standbyColumn)
	if s == nil {
		return
	}
	// TCP reports a killed server at once. The default backoff would add random delays to the server's pause.
	v := zonedVariant
	v.tcp, v.backoff = true, 2*time.Millisecond
	empty, full := v.named("felix, empty"), v.named("felix, full")
	setUp := func(ctx context.Context, v variant) (trial, error) {
		keys := 1
		if v.name == full.name || v.name == baselineName(full.name) {
			keys = fullKeys
		}
		fill := func(ctx context.Context, d *deployment) error { return fillCache(ctx, keys, d.putEmpty) }
		run := func(ctx context.Context, d *deployment, _ time.Duration, f report.Figures) error {
			return d.failOverAndBack(ctx, keys, f)
		}
		return b.deploymentTrials(clusterNodes, fill, run)(ctx, v)
	}
	b.compare(ctx, s, comparison{variants: []variant{empty, full}, setUp: setUp})
	s.Compare(full.name, empty.name, report.Lower("failover", failoverColumn))
}

func (d *deployment) failOverAndBack(ctx context.Context, keys int, f report.Figures) error {
	leader, err := d.cacheLeader(ctx)
	if err != nil {
		return err
	}
	// Move the controllers' leadership away, so that no trial includes their election.
	if leads, err := nodeMetric(ctx, leader, "felix_meta_raft_is_leader"); err != nil {
		return err
	} else if leads == 1 {
		if _, err := d.failBack(ctx, leader); err != nil {
			return err
		}
	}
	for _, n := range d.cluster.Nodes {
		if n != leader {
			f[standbyColumn] += awaitStandby(ctx, n, keys) / (clusterNodes - 1)
		}
	}
	start := time.Now()
	err = leader.Kill()
	f[exitColumn] = 1000 * time.Since(start).Seconds()
	if err := errors.Join(err, d.awaitKey(ctx, 0)); err != nil {
		return err
	}
	f[failoverColumn] = 1000 * time.Since(start).Seconds()
	pause, err := d.failBack(ctx, leader)
	f[failbackColumn] = 1000 * pause.Seconds()
	return err
}

// awaitStandby waits up to 10 s for n to index all keys, and returns how many it has. A missing metric counts as zero,
// so that a -baseline binary without standby indexes can be measured.
func awaitStandby(ctx context.Context, n *harness.Node, keys int) float64 {
	for start := time.Now(); ; {
		indexed, err := nodeMetric(ctx, n, "felix_cache_standby_keys")
		if err != nil || int(indexed) >= keys || time.Since(start) > 10*time.Second {
			return indexed
		}
		_ = harness.Sleep(ctx, 100*time.Millisecond) // nodeMetric checks ctx
	}
}

// failBack restarts the cache's preferred leader, and reads until it has served for a second. It returns the duration
// of the longest read, including retries.
func (d *deployment) failBack(ctx context.Context, leader *harness.Node) (pause time.Duration, err error) {
	reading, stop := context.WithCancel(ctx)
	var reader errgroup.Group
	reader.Go(func() (err error) {
		for err == nil && harness.Sleep(reading, 2*time.Millisecond) == nil {
			start := time.Now()
			err = d.awaitKey(ctx, 0)
			pause = max(pause, time.Since(start))
		}
		return err
	})
	err = leader.Restart(ctx)
	for hits := 0.0; err == nil && hits == 0; {
		hits, err = nodeMetric(ctx, leader, cacheHits)
		err = errors.Join(err, harness.Sleep(ctx, time.Second))
	}
	stop()
	err = errors.Join(err, reader.Wait())
	return pause, err
}

// scatter returns an operation that ignores its key, and instead visits all keys in an order without locality.
func scatter(keys int, op operation) operation {
	const stride = 618_033 // coprime with the number of keys
	var calls atomic.Int64
	return func(ctx context.Context, _ string) error {
		return op(ctx, cacheKey(int(calls.Add(stride)%int64(keys))))
	}
}

func fillCache(ctx context.Context, keys int, put operation) error {
	return forEachKey(ctx, 800, keys, scatter(keys, put))
}

// cacheLeader returns the node that serves reads of the first key.
func (d *deployment) cacheLeader(ctx context.Context) (*harness.Node, error) {
	for _, n := range d.cluster.Nodes {
		before, beforeErr := nodeMetric(ctx, n, cacheHits)
		getErr := d.awaitKey(ctx, 0)
		after, err := nodeMetric(ctx, n, cacheHits)
		if err := errors.Join(beforeErr, getErr, err); err != nil || after > before {
			return n, err
		}
	}
	return nil, errors.New("no node leads the cache")
}

func (d *deployment) awaitKey(ctx context.Context, i int) error {
	for {
		if err := d.get(ctx, cacheKey(i)); err == nil || harness.Sleep(ctx, 10*time.Millisecond) != nil {
			return err
		}
	}
}
