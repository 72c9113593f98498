package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// fileLimit is Felix's open file limit when the cost of partitions is measured.
const fileLimit = 12_000

// partitionsSpec returns a produce load that visits n partitions in turn. Its lead-in writes to each of them.
func partitionsSpec(n int) load.Spec {
	spec := rawProduceSpec(64 << 10)
	spec.Partitions, spec.Topics, spec.WarmBytes = min(n, 100), n/100, int64(max(n, 1000))<<16
	return spec
}

// manyPartitions measures produce throughput with a growing number of partitions, and the cost of each.
func (b *bench) manyPartitions(ctx context.Context) {
	const most = 10_000
	few := noSyncVariant.named("felix, 4 partitions")
	for _, n := range []int{4, 100, 1000, most} {
		s := b.newScenario("partitions", strconv.Itoa(n), fmt.Sprintf("The load of `produce/batch-64KiB` visits %d "+
			"partitions in turn. Each trial uses new topics without retention.%s", n, noSyncText), throughputColumns...)
		if s == nil {
			continue
		}
		s.X = float64(n)
		c := comparison{variants: []variant{kafkaVariant, noSyncVariant}, cost: "core-s/GB", family: "produce"}
		c.setUp = func(ctx context.Context, v variant) (trial, error) {
			if strings.HasSuffix(v.name, " 4 partitions") {
				return b.newTopicTrials(partitionsSpec(4), throughput)(ctx, v)
			}
			return b.newTopicTrials(partitionsSpec(n), throughput)(ctx, v)
		}
		if n == most { // Kafka would need minutes to create the topics of each trial
			c.variants, c.reuseWarmUp = []variant{noSyncVariant, few}, true
		} else {
			c = c.sweep()
		}
		b.compare(ctx, s, c)
		s.Compare("felix", few.name, report.Higher("throughput", "MB/s", 0.8))
		s.Compare("felix", "kafka", throughputTargets(0, 0)...)
	}
	b.partitionCost(ctx, pick(b, 1000, most))
}

// partitionCost measures creating, writing and restarting n partitions on one node.
func (b *bench) partitionCost(ctx context.Context, n int) {
	s := b.newScenario("partitions", "cost", fmt.Sprintf("%d partitions (100 per topic) are created, written and "+
		"restarted. Felix may open %d files.", n, fileLimit),
		"create s", "KiB/partition created", "KiB/partition used", "idle % created", "idle % used", "files open",
		"restart s", "restart after kill s", "empty RSS MiB", "used RSS MiB")
	if s == nil {
		return
	}
	spec := partitionsSpec(n)
	spec.Topic, spec.Bytes = b.newTopicName(), 2*spec.WarmBytes
	b.compare(ctx, s, comparison{
		variants: []variant{felixVariant}, maxTrials: 3,
		setUp: b.coldTrials(func(ctx context.Context, v variant) (report.Figures, error) {
			return b.partitionTrial(ctx, v.Config, spec)
		}),
	})
	if !s.Has("felix", "create s") {
		return
	}
	m := func(column string) float64 { return s.Median("felix", column) }
	s.AtMost("create s", m("create s"), 2)
	s.AtMost("KiB per partition after creation", m("KiB/partition created"), 4)
	s.AtMost("KiB per partition after use", m("KiB/partition used"), 8)
	s.AtMost("idle % of a core", max(m("idle % created"), m("idle % used")), 2)
	s.AtMost("restart s", m("restart s"), 1)
	s.AtMost("restart s after kill -9", m("restart after kill s"), 1)
	s.AtMost("open files", m("files open"), fileLimit)
}

// partitionTrial runs measurePartitions on a new server, then times a clean restart and a restart after a kill.
func (b *bench) partitionTrial(ctx context.Context, cfg server.Config, spec load.Spec) (report.Figures, error) {
	cfg.NoFile = fileLimit
	srv, err := b.start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	cfg.DataDir = srv.DataDir
	f := report.Figures{}
	if err := errors.Join(b.measurePartitions(ctx, srv, spec, f), srv.Stop()); err != nil {
		return nil, err
	}
	for _, column := range []string{"restart s", "restart after kill s"} {
		if srv, err = b.in.Launch(ctx, cfg); err != nil {
			return nil, err
		}
		f[column], err = timeRestart(ctx, srv, spec)
		if err := errors.Join(err, srv.Kill()); err != nil {
			return nil, fmt.Errorf("%s: %w%s", column, err, lastLogError(srv.LogPath))
		}
	}
	return f, nil
}

// measurePartitions stores topic creation time, memory and idle CPU in f.
func (b *bench) measurePartitions(ctx context.Context, srv *server.Server, spec load.Spec, f report.Figures) error {
	if err := harness.Sleep(ctx, 2*time.Second); err != nil {
		return err
	}
	empty, err := harness.ReadMemory(srv.PID())
	if err != nil {
		return err
	}
	start := time.Now()
	if err := createTopics(ctx, srv, spec.TopicNames(), spec.Partitions,
		map[string]string{"segment.bytes": "1073741824"}); err != nil {
		return err
	}
	f["create s"] = time.Since(start).Seconds()
	perPartition := func(column string) error {
		m, err := harness.ReadMemory(srv.PID())
		f[column] = float64(m.RSS-empty.RSS) / 1024 / float64(spec.Topics*spec.Partitions)
		f["used RSS MiB"] = float64(m.RSS) / (1 << 20)
		return err
	}
	f["empty RSS MiB"] = float64(empty.RSS) / (1 << 20)
	if f["idle % created"], err = b.idleCPUPercent(ctx, srv); err != nil {
		return err
	}
	if err := perPartition("KiB/partition created"); err != nil {
		return err
	}
	res, err := b.load(ctx, srv, spec)
	if err != nil {
		return err
	}
	if err := checkRecords(ctx, srv, res.AllRecords, spec.TopicNames()...); err != nil {
		return err
	}
	open, err := harness.OpenFiles(srv.PID())
	if err != nil {
		return err
	}
	f["files open"] = float64(open)
	if f["idle % used"], err = b.idleCPUPercent(ctx, srv); err != nil {
		return err
	}
	return perPartition("KiB/partition used")
}

// idleCPUPercent returns an idle server's CPU usage as a percentage of one core, after a short delay.
func (b *bench) idleCPUPercent(ctx context.Context, srv *server.Server) (float64, error) {
	if err := harness.Sleep(ctx, pick(b, time.Second, 3*time.Second)); err != nil {
		return 0, err
	}
	before, err := harness.CPUTime(srv.PID())
	if err != nil {
		return 0, err
	}
	d := pick(b, 2*time.Second, 5*time.Second)
	if err := harness.Sleep(ctx, d); err != nil {
		return 0, err
	}
	after, err := harness.CPUTime(srv.PID())
	return 100 * (after - before).Seconds() / d.Seconds(), err
}

// timeRestart returns the seconds from launch until all partitions have a leader and the last one serves a fetch.
func timeRestart(ctx context.Context, srv *server.Server, spec load.Spec) (float64, error) {
	began := srv.StartedAt
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	if err := waitForLeaders(ctx, srv.Addr, spec.TopicNames(), spec.Topics*spec.Partitions); err != nil {
		return 0, err
	}
	c, err := rawkafka.Dial(srv.Addr, time.Second)
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }()
	last := rawkafka.Partition{Topic: spec.TopicNames()[spec.Topics-1], Index: int32(spec.Partitions - 1)}
	if p, err := c.Fetch(last, 0, time.Minute); err != nil || len(p.RecordBatches) == 0 {
		return 0, fmt.Errorf("fetch: %w", orNoResult(err))
	}
	took := time.Since(began).Seconds()
	return took, errors.Join(srv.WaitReady(ctx))
}
