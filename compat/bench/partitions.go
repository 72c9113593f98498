package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

var partitionColumns = []string{
	"create s", "MB/s", "core-s/GB", "KiB/partition created", "KiB/partition used", "idle % created", "idle % used",
	"files open",
	"restart s", "restart after kill s", "empty RSS MiB", "used RSS MiB",
}

// fileLimit is Felix's open file limit in the partitions benchmark.
const fileLimit = 12_000

// manyPartitions measures creating, writing and restarting 10,000 partitions on one node.
func (b *bench) manyPartitions(ctx context.Context) error {
	n := pick(b, 1000, 10_000)
	s := b.newScenario("partitions", "partitions",
		fmt.Sprintf("%d partitions (100 per topic) are created, written round-robin in 64 KiB batches "+
			"(franz-go, acks=1) and restarted. Felix may open %d files. The baseline is the produce load on 4 partitions.",
			n, fileLimit), partitionColumns...)
	if s == nil {
		return nil
	}
	spec := load.Spec{
		Kind: load.Produce, Topic: topic, Topics: n / 100, Partitions: 100, RecordBytes: 1024, Acks: 1, LingerMS: 5,
		BatchBytes: 64 << 10, Spread: "turn",
	}
	round := int64(n) * 63 * 1024 // one batch per partition
	spec.WarmBytes, spec.Bytes = round, pick[int64](b, 4, 2)*round
	few := b.produceSpec("franz", "none", 1024)
	all := b.trials
	defer func() { b.trials = all }()
	b.trials = min(all, 3) // a trial takes half a minute
	var kafkaErr error
	if b.has(server.Kafka) && !b.quick {
		// Kafka needs many minutes at full size and no target depends on it, so run one trial at a tenth.
		tenth := spec
		tenth.Topics, tenth.WarmBytes, tenth.Bytes = n/1000, round/10, 4*round/10
		f, err := b.partitionTrial(ctx, server.Kafka, tenth)
		if err == nil {
			s.Add(fmt.Sprintf("kafka, %d partitions", n/10), f)
			b.logf("%s %-28s kafka with a tenth %s", s.Benchmark, s.Name, formatFigures(s.Columns, f))
		}
		kafkaErr = err
	}
	err := b.interleave(ctx, s, []server.Kind{server.Felix, server.Null}, func(ctx context.Context, k server.Kind) (report.Figures, error) {
		if k == server.Null {
			return b.produceTrial(ctx, k, spec, "periodic")
		}
		f, err := b.produceTrial(ctx, k, few, "periodic")
		if err != nil {
			return nil, fmt.Errorf("4 partitions: %w", err)
		}
		s.Add("felix, 4 partitions", f)
		return b.partitionTrial(ctx, k, spec)
	})
	err = errors.Join(err, kafkaErr)
	felix := string(server.Felix)
	if !s.Has(felix, "create s") {
		return err
	}
	m := func(column string) float64 { return s.Median(felix, column) }
	s.AtMost("create s", m("create s"), 2)
	s.AtLeast("rate relative to 4 partitions", m("MB/s")/s.Median("felix, 4 partitions", "MB/s"), 0.8)
	s.AtMost("KiB per partition after creation", m("KiB/partition created"), 4)
	s.AtMost("KiB per partition after use", m("KiB/partition used"), 8)
	s.AtMost("idle % of a core", max(m("idle % created"), m("idle % used")), 2)
	s.AtMost("restart s", m("restart s"), 1)
	s.AtMost("restart s after kill -9", m("restart after kill s"), 1)
	s.AtMost("open files", m("files open"), fileLimit)
	return err
}

// partitionTrial runs measurePartitions on a new server, then times a clean restart and a restart after a kill.
func (b *bench) partitionTrial(ctx context.Context, k server.Kind, spec load.Spec) (report.Figures, error) {
	dir, err := b.dir(k)
	if err != nil {
		return nil, err
	}
	defer syncDisks()
	defer func() { _ = os.RemoveAll(filepath.Dir(dir)) }()
	cfg := server.Config{Kind: k, DataDir: dir}
	if k == server.Felix {
		cfg.NoFile = fileLimit
	}
	srv, err := b.in.Start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer func() { _ = srv.Kill() }()
	f := report.Figures{}
	if err := b.measurePartitions(ctx, srv, spec, f); err != nil {
		return nil, fmt.Errorf("%w%s", err, lastLogError(srv.LogPath))
	}
	for _, end := range []struct {
		column string
		stop   func() error
	}{{"restart s", func() error { return srv.Stop() }}, {"restart after kill s", func() error { return srv.Kill() }}} {
		if k == server.Kafka && end.column == "restart after kill s" {
			break // takes several minutes, and no target depends on it
		}
		if err := end.stop(); err != nil {
			return nil, err
		}
		if srv, err = b.in.Launch(ctx, cfg); err != nil {
			return nil, err
		}
		if f[end.column], err = timeRestart(ctx, srv, spec); err != nil {
			return nil, fmt.Errorf("%s: %w%s", end.column, err, lastLogError(srv.LogPath))
		}
	}
	return f, nil
}

// measurePartitions stores topic creation time, memory, idle CPU and produce throughput in f.
func (b *bench) measurePartitions(ctx context.Context, srv *server.Server, spec load.Spec, f report.Figures) error {
	if err := harness.Sleep(ctx, 2*time.Second); err != nil {
		return err
	}
	empty, err := harness.ReadMemory(srv.PID())
	if err != nil {
		return err
	}
	start := time.Now()
	if err := b.createTopics(ctx, srv, spec.TopicNames(), spec.Partitions,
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
	for k, v := range throughput(res) {
		f[k] = v
	}
	if err := b.checkRecords(ctx, srv, res.AllRecords, spec.TopicNames()...); err != nil {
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
