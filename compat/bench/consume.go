package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// dataset is a data directory with a populated topic.
type dataset struct {
	dir   string
	bytes int64 // of record values
}

var coldColumns = []string{
	"MB/s", "direct read MB/s", "core-s/GB", "alone p50 ms", "alone p99 ms", "contended p50 ms", "contended p99 ms",
	"resident", "other cores", "seconds",
}

// consumeThroughput measures fetching from the page cache and from disk.
func (b *bench) consumeThroughput(ctx context.Context) error {
	data := map[server.Kind]dataset{}
	defer func() {
		for _, d := range data {
			_ = os.RemoveAll(filepath.Dir(d.dir))
		}
	}()
	var errs []error
	for _, k := range []server.Kind{server.Kafka, server.Felix} {
		if !b.has(k) {
			continue
		}
		d, err := b.fill(ctx, k, 4, pick[int64](b, 400e6, 3200e6))
		data[k] = d
		if err != nil {
			errs = append(errs, fmt.Errorf("fill %s: %w", k, err))
			delete(data, k)
		}
	}
	total := pick[int64](b, 400e6, 3200e6)
	base := load.Spec{Kind: load.Consume, Topic: topic, Partitions: 4, RecordBytes: 1024}
	for _, sub := range []struct {
		name, text, client string
		consumers          int
		warm, bytes        int64 // per consumer
	}{
		{
			"hot/franz/1", "franz-go, one consumer of 4 partitions, 1 KiB records in 64 KiB batches, page cache.",
			"franz", 1, total / 2, total,
		},
		{"hot/franz/4", "As hot/franz/1, with four independent consumers.", "franz", 4, total / 8, total / 4},
	} {
		spec := base
		spec.Client, spec.Consumers, spec.WarmBytes, spec.Bytes = sub.client, sub.consumers, sub.warm, sub.bytes
		if b.quick && sub.client != "franz" {
			continue
		}
		if s := b.newScenario("consume", sub.name, sub.text, throughputColumns...); s != nil {
			errs = append(errs, b.runConsume(ctx, s, spec, data))
		}
	}
	if s := b.newScenario("consume", "cold/franz/1",
		"One franz-go consumer reads uncached data while a producer writes 20 MB/s. "+
			"The baseline is a sequential read of the same uncached files.", coldColumns...); s != nil {
		errs = append(errs, b.runColdConsume(ctx, s, data))
	}
	return errors.Join(errs...)
}

// fill creates a dataset of 1 KiB records in 64 KiB batches. It syncs periodically to avoid dirty-page throttling,
// and stops the server cleanly.
func (b *bench) fill(ctx context.Context, k server.Kind, partitions int, bytes int64) (d dataset, err error) {
	if d.dir, err = b.dir(k); err != nil {
		return d, err
	}
	err = b.withServer(ctx, server.Config{Kind: k, DataDir: d.dir}, func(srv *server.Server) error {
		if err := b.createTopic(ctx, srv, topic, partitions, topicConfigs(k, false)); err != nil {
			return err
		}
		for d.bytes < bytes {
			res, err := b.load(ctx, srv, load.Spec{
				Kind: load.Produce, Topic: topic, Partitions: partitions, RecordBytes: 1024, Acks: 1, LingerMS: 5,
				BatchBytes: 64 << 10,
				Spread:     "turn", Bytes: min(1600e6, bytes-d.bytes),
			})
			if err != nil {
				return err
			}
			d.bytes += res.Bytes
			syncDisks()
		}
		return b.checkRecords(ctx, srv, d.bytes/1024, topic)
	})
	return d, err
}

// withDataset calls f with a new server of kind k that runs on its dataset.
func (b *bench) withDataset(
	ctx context.Context, k server.Kind, data map[server.Kind]dataset, f func(*server.Server, dataset) error,
) error {
	d, ok := data[k]
	if !ok && k != server.Null {
		return errors.New("there is no data to read")
	}
	return b.withServer(ctx, server.Config{Kind: k, DataDir: d.dir, Partitions: 4},
		func(srv *server.Server) error { return f(srv, d) })
}

func (b *bench) runConsume(ctx context.Context, s *report.Scenario, spec load.Spec, data map[server.Kind]dataset) error {
	err := b.interleave(ctx, s, []server.Kind{server.Kafka, server.Felix, server.Null}, func(ctx context.Context, k server.Kind) (f report.Figures, err error) {
		err = b.withDataset(ctx, k, data, func(srv *server.Server, d dataset) error {
			spec := spec
			spec.PassBytes = d.bytes
			res, err := b.load(ctx, srv, spec)
			if err == nil {
				f = throughput(res)
			}
			return err
		})
		return f, err
	})
	kafka, felix, null := string(server.Kafka), string(server.Felix), string(server.Null)
	if !s.Has(felix, "MB/s") {
		return err
	}
	if s.Has(null, "MB/s") {
		s.AtLeast("rate relative to the null server", s.Median(felix, "MB/s")/s.Median(null, "MB/s"), 0.85)
	}
	if s.Has(kafka, "MB/s") {
		s.AtLeast("rate relative to Kafka", s.Median(felix, "MB/s")/s.Median(kafka, "MB/s"), 2)
	}
	s.AtMost("server core-s/GB", s.Median(felix, "core-s/GB"), 0.40)
	return err
}

// runColdConsume compares consuming uncached data through the server with reading its files directly.
func (b *bench) runColdConsume(ctx context.Context, s *report.Scenario, data map[server.Kind]dataset) error {
	turn := 0
	err := b.interleave(ctx, s, []server.Kind{server.Kafka, server.Felix}, func(ctx context.Context, k server.Kind) (f report.Figures, err error) {
		turn++
		err = b.withDataset(ctx, k, data, func(srv *server.Server, d dataset) error {
			side := fmt.Sprintf("side-%d", turn)
			if err := b.createTopic(ctx, srv, side, 1, topicConfigs(k, false)); err != nil {
				return err
			}
			files, err := dataFiles(d.dir)
			if err != nil {
				return err
			}
			if _, err := disk.Evict(files); err != nil {
				return err
			}
			n, took, err := disk.Read(files)
			if err != nil {
				return err
			}
			res, err := b.load(ctx, srv, load.Spec{
				Kind: load.Cold, Topic: topic, Partitions: 4, RecordBytes: 1024, Acks: 1, LingerMS: 5,
				Rate: 20e6 / 1024, SideTopic: side,
				Producers: 1, WarmSeconds: pick(b, 0.5, 2.0), Seconds: pick(b, 1.0, 3.0), PassBytes: d.bytes,
				Files: files,
			})
			if err != nil {
				return err
			}
			f = throughput(res)
			f["direct read MB/s"], f["resident"] = float64(n)/1e6/took.Seconds(), res.Resident
			quantiles(f, "alone ", res.Base)
			quantiles(f, "contended ", res.Ack)
			return nil
		})
		return f, err
	})
	if felix := string(server.Felix); s.Has(felix, "MB/s") {
		s.AtLeast("rate relative to a direct read", s.Median(felix, "MB/s")/s.Median(felix, "direct read MB/s"), 0.85)
		s.AtMost("producer p99 relative to no consumer",
			s.Median(felix, "contended p99 ms")/s.Median(felix, "alone p99 ms"), 2)
	}
	return err
}

// dataFiles lists the files of at least 1 MiB under dir, except Kafka's sparse index files.
func dataFiles(dir string) ([]disk.File, error) {
	all, _, err := disk.List(dir, 1<<20)
	var out []disk.File
	for _, f := range all {
		if !strings.HasSuffix(f.Path, "index") {
			out = append(out, f)
		}
	}
	return out, err
}
