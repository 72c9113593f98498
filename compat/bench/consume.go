package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// dataset is a topic with 1 KiB records in 64 KiB batches.
type dataset struct {
	srv     *server.Server
	spec    load.Spec // reads the topic
	records int64
	files   []disk.File
}

// datasets holds the dataset of each variant, by name.
type datasets map[string]*dataset

// consumeThroughput measures fetching from the page cache and from disk.
func (b *bench) consumeThroughput(ctx context.Context) {
	all := datasets{}
	defer func() {
		for _, d := range all {
			_ = deleteTopics(d.srv, d.spec.Topic)
		}
	}()
	for _, security := range []string{"plaintext", "tls"} {
		s := b.newScenario("consume", security, "Fetches of 1 MiB from the page cache, without decoding records. "+
			"4 partitions with one connection each, 1 KiB records in 64 KiB batches, "+security+".", throughputColumns...)
		if s == nil {
			continue
		}
		c := b.consumeComparison(all, func(ctx context.Context, d *dataset, window time.Duration) (report.Figures, error) {
			spec := timed(d.spec, window)
			if spec.Consumers = 4; security == "tls" {
				spec.CAFile = b.in.TLS.CA()
			}
			res, err := b.load(ctx, d.srv, spec)
			return throughput(res), err
		})
		c.family = "consume/" + security
		b.compare(ctx, s, c)
		s.Compare("felix", "kafka", throughputMeasures...)
	}
	b.firstFetch(ctx, all, "old", "The files are in the page cache. Their modification time is advanced, so that Felix "+
		"must verify them, as it does with data that is older than five minutes.", ageFiles)
	b.firstFetch(ctx, all, "evicted", "The files are evicted from the page cache.", evictFiles)
}

// consumeComparison calls run with the dataset of each server, which it creates on first use.
func (b *bench) consumeComparison(
	all datasets, run func(context.Context, *dataset, time.Duration) (report.Figures, error),
) comparison {
	setUp := func(ctx context.Context, v variant) (trial, error) {
		srv, err := b.sharedServer(ctx, v)
		if err != nil {
			return nil, err
		}
		d := all[v.name]
		if d == nil || d.srv != srv {
			if d, err = b.fill(ctx, srv, 4, pick[int64](b, 100e6, 2<<30)); err != nil {
				return nil, err
			}
			all[v.name] = d
		}
		return func(ctx context.Context, window time.Duration) (report.Figures, error) { return run(ctx, d, window) }, nil
	}
	return comparison{
		variants: []variant{kafkaVariant, noSyncVariant}, setUp: setUp, cost: "core-s/GB", family: "consume/plaintext",
	}
}

// fill creates a dataset of the given size.
func (b *bench) fill(ctx context.Context, srv *server.Server, partitions int, bytes int64) (*dataset, error) {
	others, _, err := disk.List(srv.DataDir, 0)
	if err != nil {
		return nil, err
	}
	spec := rawProduceSpec(64 << 10)
	spec.Topic, spec.Partitions, spec.Producers, spec.Bytes = b.newTopicName(), partitions, partitions, bytes
	if err := createTopics(ctx, srv, spec.TopicNames(), partitions, topicConfigs(-1)); err != nil {
		return nil, err
	}
	res, err := b.load(ctx, srv, spec)
	if err != nil {
		return nil, err
	}
	syncDisks()
	spec.Kind, spec.Bytes = load.Consume, 0
	files, _, err := disk.List(srv.DataDir, 1<<20)
	if err != nil {
		return nil, err
	}
	files = slices.DeleteFunc(files, func(f disk.File) bool { // Kafka's index files are sparse
		return strings.HasSuffix(f.Path, "index") ||
			slices.ContainsFunc(others, func(other disk.File) bool { return other.Path == f.Path })
	})
	return &dataset{srv, spec, res.Records, files}, checkRecords(ctx, srv, res.Records, spec.Topic)
}

// firstFetch measures a single pass over the dataset. It calls prepare before each pass.
func (b *bench) firstFetch(ctx context.Context, all datasets, name, text string, prepare func([]disk.File) error) {
	s := b.newScenario("consume", name, "One pass over 2 GiB with the fetches of `consume/plaintext`. "+text,
		throughputColumns...)
	if s == nil {
		return
	}
	c := b.consumeComparison(all, func(ctx context.Context, d *dataset, _ time.Duration) (report.Figures, error) {
		if err := prepare(d.files); err != nil {
			return nil, err
		}
		spec := d.spec
		spec.Consumers, spec.Once, spec.Seconds = 4, true, loadTimeout.Seconds()
		res, err := b.load(ctx, d.srv, spec)
		if err == nil && res.Records != d.records {
			err = fmt.Errorf("fetched %d of %d records", res.Records, d.records)
		}
		return throughput(res), err
	})
	c.reuseWarmUp, c.discardFirst = true, true
	b.compare(ctx, s, c)
	s.Compare("felix", "kafka", throughputMeasures...)
}

// ageFiles makes the files appear modified by another process. It also reads them, because some hosts evict idle pages.
func ageFiles(files []disk.File) error {
	modified := time.Now().Add(time.Second) // Felix attributes a time shortly after its last write to that write
	for _, f := range files {
		if err := os.Chtimes(f.Path, time.Time{}, modified); err != nil {
			return err
		}
	}
	_, _, err := disk.Read(files)
	return err
}

func evictFiles(files []disk.File) error {
	resident, err := disk.Evict(files)
	if resident > 0.1 {
		return fmt.Errorf("%.0f%% of the logs stay in the page cache: put -work on a disk", 100*resident)
	}
	return err
}
