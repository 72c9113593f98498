package main

import (
	"context"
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
		s.Compare("felix", "kafka", throughputTargets(1, 0.8)...)
	}
	b.consumerPerformance(ctx, all)
	b.coldConsume(ctx, all)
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
			if d, err = b.fill(ctx, srv, 4, pick[int64](b, 100e6, 4<<30)); err != nil {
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
	if err := createTopics(ctx, srv, spec.TopicNames(), partitions, topicConfigs(variant{}, -1)); err != nil {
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

// coldConsume compares consuming uncached data through the server with reading its files directly.
func (b *bench) coldConsume(ctx context.Context, all datasets) {
	s := b.newScenario("consume", "cold", "One connection fetches uncached data from 4 partitions, without decoding "+
		"records. Meanwhile franz-go produces 5,000 records of 1 KiB per second with idempotent acks=all and no linger. "+
		"The baselines are a sequential read of the same uncached files, and the producer alone."+noSyncText,
		"MB/s", "file read MB/s", "core-s/GB", "alone p50 ms", "alone p99 ms", "contended p50 ms", "contended p99 ms",
		"resident", "other cores")
	if s == nil {
		return
	}
	c := b.consumeComparison(all, b.coldTrial)
	c.reuseWarmUp = true
	b.compare(ctx, s, c)
	m := func(column string) float64 { return s.Median("felix", column) }
	s.Check(report.Check{
		Name: "throughput", Server: "felix", Peer: "a file read", Got: m("MB/s") / m("file read MB/s"), Want: 0.7,
	})
	s.Check(report.Check{
		Name: "producer p99", Server: "felix", Peer: "the producer alone",
		Got: m("contended p99 ms") / m("alone p99 ms"), Want: 2, Upper: true,
	})
	s.Compare("felix", "kafka", append(throughputTargets(0, 0), report.Lower("producer p99", "contended p99 ms", 0))...)
}

func (b *bench) coldTrial(ctx context.Context, d *dataset, window time.Duration) (f report.Figures, err error) {
	b.scoped(ctx, func(ctx context.Context) {
		side := load.Spec{Partitions: 1}
		if err = b.newTopics(ctx, d.srv, &side, nil); err != nil {
			return
		}
		spec := timed(d.spec, window)
		spec.Kind, spec.Files, spec.SideTopic = load.Cold, d.files, side.Topic
		spec.Rate, spec.Acks, spec.Idempotent = 5000, -1, true
		var res *load.Result
		if res, err = b.load(ctx, d.srv, spec); err == nil {
			f = throughput(res)
			f["file read MB/s"], f["resident"] = res.FileReadRate/1e6, res.Resident
			quantiles(f, "alone ", res.Base)
			quantiles(f, "contended ", res.Ack)
		}
	})
	return f, err
}
