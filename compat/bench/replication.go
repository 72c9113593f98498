package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

const (
	replicationPartitions = 48
	replicationLoadText   = "Three nodes, 48 partitions with one connection and 5 acks=all requests in flight each."
)

// replication measures how much of replication runs in parallel, and its cost for each message.
func (b *bench) replication(ctx context.Context) {
	b.delayedWrites(ctx)
	s := b.newScenario("replication", "small-batches", replicationLoadText+" Batches of 1 KiB with records of 100 bytes, "+
		"3 replicas. CPU time is the sum of all nodes.", "krec/s", "core-s/Mrec", report.ClientShare)
	setUp := func(ctx context.Context, _ variant, c *cluster) (trial, error) {
		return b.replicationTrials(ctx, c, clusterNodes, load.Spec{RecordBytes: 100, BatchBytes: 1 << 10})
	}
	b.compare(ctx, s, b.clusterComparison(b.newClusters(clusterNodes, felixVariant), "core-s/Mrec", setUp))
}

// delayedWrites lets a small machine stand in for a large one: a delay occupies a goroutine, but no core.
func (b *bench) delayedWrites(ctx context.Context) {
	s := b.newScenario("replication", "delayed-writes", replicationLoadText+" Batches of 16 KiB. Each node has "+
		"GOMAXPROCS=16, and strace adds 10 ms to each write to a log.", "MB/s", "other cores")
	if s == nil {
		return
	}
	three := felixVariant
	three.Env = []string{"GOMAXPROCS=16"}
	one := three.named("felix, one replica")
	setUp := func(ctx context.Context, v variant) (_ trial, err error) {
		if v.Binary, err = b.withDelayedWrites(cmp.Or(v.Binary, b.in.FelixBinary)); err != nil {
			return nil, err
		}
		c, err := b.startCluster(ctx, v, clusterNodes)
		if err != nil {
			return nil, err
		}
		b.cleanup(c.stop)
		replicas := clusterNodes
		if v.name == one.name || v.name == baselineName(one.name) {
			replicas = 1
		}
		return b.replicationTrials(ctx, c, replicas, load.Spec{RecordBytes: 1000, BatchBytes: 16 << 10})
	}
	b.compare(ctx, s, comparison{variants: []variant{three, one}, setUp: setUp})
	s.Compare(three.name, one.name, report.Higher("throughput", "MB/s"))
	s.Compare(baselineName(three.name), baselineName(one.name), report.Higher("throughput", "MB/s"))
}

// withDelayedWrites returns a script that runs binary under strace. It works with any release.
func (b *bench) withDelayedWrites(binary string) (string, error) {
	strace, err := exec.LookPath("strace")
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(b.work, "strace-")
	if err != nil {
		return "", err
	}
	// With -D, the server takes the place of the script and receives its signals.
	const flags = "-D -f --seccomp-bpf -qq -o /dev/null -e trace=pwrite64,pwritev -e inject=pwrite64,pwritev:delay_enter=10ms"
	path := filepath.Join(dir, "felix")
	return path, os.WriteFile(path, fmt.Appendf(nil, "#!/bin/sh\nexec %q %s %q \"$@\"\n", strace, flags, binary), 0o700)
}

// replicationTrials creates a topic, and returns trials that produce batches of the size in spec to it.
func (b *bench) replicationTrials(ctx context.Context, c *cluster, replicas int, spec load.Spec) (_ trial, err error) {
	spec.Kind, spec.Client, spec.Leaders = load.Produce, "raw", c.Addrs("kafka")
	spec.Partitions, spec.Producers = replicationPartitions, replicationPartitions
	if spec.Topic, err = c.createTopicWith(ctx, spec.Partitions, clusterNodes, replicas, nil); err != nil {
		return nil, err
	}
	return func(ctx context.Context, window time.Duration) (report.Figures, error) {
		res, err := b.loadCluster(ctx, c, timed(spec, window))
		if err != nil {
			return nil, err
		}
		return throughput(res), nil
	}, c.produceToAll(ctx, spec.Topic, spec.Partitions)
}
