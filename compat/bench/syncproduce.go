package main

import (
	"context"

	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

// probeName labels the raw append-and-fdatasync baseline in the tables.
const probeName = "fdatasync, append"

var syncColumns = []string{
	"krec/s", "MB/s", "p50 ms", "p99 ms", "p99.9 ms", "core-s/Mrec", "core-s/GB", "other cores",
}

// onCommitText states the durability of onCommitVariants.
const onCommitText = " Both servers sync before each response: Felix with `on_commit`, Kafka with `flush.messages=1`."

var onCommitVariants = []variant{kafkaVariant.withFsync("on_commit"), felixVariant.withFsync("on_commit")}

// syncProduce measures producing with an fsync before each response.
func (b *bench) syncProduce(ctx context.Context) {
	run := func(name, workload string, spec load.Spec) *report.Scenario {
		s := b.newScenario("sync-produce", name, workload+onCommitText, syncColumns...)
		c := b.produceComparison(spec)
		c.variants, c.family = onCommitVariants, ""
		b.compare(ctx, s, c)
		return s
	}
	spec := load.Spec{Kind: load.Sync, Partitions: 1, RecordBytes: 1024, Acks: -1, Idempotent: true, Producers: 1}
	one := run("1-producer",
		"One idempotent franz-go producer, acks=all, one 1 KiB record per request, 1 partition.", spec)
	if one != nil && one.Has("felix", "p50 ms") {
		b.fail(one, probeName, b.probeSync(one, spec.RecordBytes+100))
		one.AtMost("p50 ms against 1.5 x fdatasync + 0.1 ms", one.Median("felix", "p50 ms"),
			1.5*one.Median(probeName, "p50 ms")+0.1)
	}
	spec.Producers = 64
	s := run("64-producers", "As 1-producer, with 64 producers on separate connections.", spec)
	if s != nil && one != nil {
		s.AtLeast("rate relative to one producer", s.Median("felix", "krec/s")/one.Median("felix", "krec/s"), 10)
	}
	spec.Partitions, spec.Spread = 4, "own"
	run("64-producers-4-partitions", "As 64-producers, with 4 partitions.", spec)
	if s := run("batched", "The load of `produce/batch-64KiB`.", rawProduceSpec(64<<10)); s != nil {
		s.Compare("felix", "kafka", report.Higher("throughput", "MB/s", 5))
	}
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
