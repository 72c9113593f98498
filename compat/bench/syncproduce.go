package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// probeName labels the raw append-and-fdatasync baseline in the tables.
const probeName = "fdatasync, append"

var syncColumns = []string{
	"p50 ms", "p99 ms", "p99.9 ms", "krec/s", "MB/s", "core-s/Mrec", "core-s/GB", "other cores",
}

// syncProduce measures producing with an fsync before each response: on_commit for Felix, flush.messages=1 for Kafka.
func (b *bench) syncProduce(ctx context.Context) error {
	one := load.Spec{
		Kind: load.Sync, Topic: topic, Partitions: 1, RecordBytes: 1024, Acks: -1, Idempotent: true, Producers: 1,
		WarmSeconds: pick(b, 1.0, 1.5), Seconds: pick(b, 1.5, 3.0),
	}
	many, spread := one, one
	many.Producers = 64
	spread.Producers, spread.Partitions, spread.Spread = 64, 4, "own"
	// An idempotent client allows only five requests in flight, so use four clients with four each.
	batched := one
	batched.Producers, batched.InFlight, batched.Partitions, batched.Spread = 4, 4, 4, "own"
	batched.RecordBytes, batched.BatchBytes, batched.Bytes = 65_400, 66_000, pick[int64](b, 300e6, 1400e6)
	batched.WarmBytes = batched.Bytes / 3
	batched.Seconds = pick(b, 2.0, 6.0)

	var errs []error
	var single *report.Scenario
	if s := b.newScenario("sync-produce", "1-producer",
		"One idempotent franz-go producer, acks=all, one 1 KiB record per request, "+
			"fsync before each response, 1 partition.", syncColumns...); s != nil {
		single = s
		errs = append(errs, b.runSyncProduce(ctx, s, one))
		if felix := string(server.Felix); s.Has(felix, "p50 ms") {
			s.AtMost("p50 ms against 1.5 x fdatasync + 0.1 ms", s.Median(felix, "p50 ms"),
				1.5*s.Median(probeName, "p50 ms")+0.1)
		}
	}
	if s := b.newScenario("sync-produce", "64-producers", "As 1-producer, with 64 producers on separate connections.",
		syncColumns...); s != nil {
		errs = append(errs, b.runSyncProduce(ctx, s, many))
		if felix := string(server.Felix); single != nil && s.Has(felix, "krec/s") && single.Has(felix, "krec/s") {
			s.AtLeast("rate relative to one producer", s.Median(felix, "krec/s")/single.Median(felix, "krec/s"), 10)
		}
	}
	if !b.quick {
		if s := b.newScenario("sync-produce", "64-producers-4-partitions", "As 64-producers, with 4 partitions.",
			syncColumns...); s != nil {
			errs = append(errs, b.runSyncProduce(ctx, s, spread))
		}
	}
	if s := b.newScenario("sync-produce", "batched",
		"franz-go, idempotent acks=all, batches of 64 KiB, 16 in flight, 4 partitions.", syncColumns...); s != nil {
		errs = append(errs, b.runSyncProduce(ctx, s, batched))
		if kafka, felix := string(server.Kafka), string(server.Felix); s.Has(felix, "MB/s") && s.Has(kafka, "MB/s") {
			s.AtLeast("rate relative to Kafka with flush.messages=1", s.Median(felix, "MB/s")/s.Median(kafka, "MB/s"), 5)
		}
	}
	return errors.Join(errs...)
}

// runSyncProduce runs one sync-produce scenario and probes the disk before each round of trials.
func (b *bench) runSyncProduce(ctx context.Context, s *report.Scenario, spec load.Spec) error {
	kinds := pick(b, []server.Kind{server.Kafka, server.Felix}, []server.Kind{server.Kafka, server.Felix, server.Null})
	return b.interleave(ctx, s, kinds, func(ctx context.Context, k server.Kind) (report.Figures, error) {
		if k == b.servers[0] {
			if err := b.probeSync(s, spec.RecordBytes+100); err != nil {
				return nil, fmt.Errorf("probe: %w", err)
			}
		}
		return b.produceTrial(ctx, k, spec, "on_commit")
	})
}

// probeSync adds the disk's raw write-and-fdatasync latency to the scenario.
func (b *bench) probeSync(s *report.Scenario, size int) error {
	p, err := disk.ProbeSync(b.work, size, pick(b, 200, 500))
	if err != nil {
		return err
	}
	for name, h := range map[string]*hist.Hist{probeName: p.Append, "fdatasync, overwrite": p.Overwrite} {
		f, q := report.Figures{}, load.QuantilesOf(h)
		quantiles(f, "", &q)
		s.Add(name, f)
	}
	return nil
}
