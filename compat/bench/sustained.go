package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const sustainedBudgetMiB = 256

// sustainedLoad measures Felix's memory under a constant mixed load, with retention and compaction active.
func (b *bench) sustainedLoad(ctx context.Context) {
	s := b.newScenario("sustained", "mixed", fmt.Sprintf("%.0f s with a memory budget of %d MiB and default syncing. "+
		"Kafka clients produce and consume 20 MB/s. One native publisher on each transport sends 500 records/s to 4 "+
		"subscribers. A cache with 10,000 keys serves about 500 puts and gets per second.", b.seconds, sustainedBudgetMiB),
		"RSS max MiB", "RSS first third MiB", "RSS second third MiB", "RSS last third MiB", "MB/s", "ack p99 ms",
		"e2e p99 ms", "other cores")
	if s == nil {
		return
	}
	v := felixVariant
	v.Env = []string{"FELIX_MEMORY_BUDGET_BYTES=" + strconv.Itoa(sustainedBudgetMiB<<20)}
	b.compare(ctx, s, comparison{variants: []variant{v}, setUp: b.coldTrials(b.mixedTrial), maxTrials: 1})
	check := func(name, peer string, got, want float64) {
		s.Check(report.Check{Name: name, Server: "felix", Peer: peer, Got: got, Want: want, Upper: true})
	}
	if m := func(column string) float64 { return s.Median("felix", column) }; m("RSS max MiB") > 0 {
		check("peak RSS", "the budget", m("RSS max MiB")/sustainedBudgetMiB, 1)
		check("RSS in the last third", "the first third", m("RSS last third MiB")/m("RSS first third MiB"), 1.1)
	}
}

func (b *bench) mixedTrial(ctx context.Context, v variant) (report.Figures, error) {
	d, err := b.deploy(ctx, v, 1)
	if err != nil {
		return nil, err
	}
	srv, window := &d.felix, time.Duration(b.seconds*float64(time.Second))
	kafka := load.Spec{
		Kind: load.Sustain, Partitions: 4, RecordBytes: 1024, Acks: -1, Idempotent: true, LingerMS: 5, Rate: 20e6 / 1024,
		Spread: "own", Producers: 4, Consumers: 4, WarmSeconds: 1, Seconds: b.seconds,
	}
	if err := b.newTopics(ctx, srv, &kafka, topicConfigs(v, segmentBytes)); err != nil {
		return nil, err
	}
	var res *load.Result
	g, running := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		res, err = b.load(running, srv, kafka)
		return err
	})
	for _, v.tcp = range []bool{false, true} {
		v.durable = v.tcp
		run, err := b.connectPubSub(ctx, srv, v, b.newTopicName(), load.Spec{
			Kind: load.Deliver, RecordBytes: 256, Rate: 500, PubSub: &load.PubSubSpec{Acked: true, Fanout: 4, Batch: 1},
		})
		g.Go(func() error {
			if err != nil {
				return err
			}
			return errorOf(run(running, window))
		})
	}
	g.Go(func() error { return errorOf(closedLoop(running, 1, 10_000, d.putGetAndPause, during(window))) })
	if err := g.Wait(); err != nil {
		return nil, err
	}
	f := loadFigures(res)
	f["RSS max MiB"] = float64(slices.Max(res.RSS)) / (1 << 20)
	for i, name := range []string{"first", "second", "last"} {
		f["RSS "+name+" third MiB"] = mean(res.RSS[i*len(res.RSS)/3:(i+1)*len(res.RSS)/3]) / (1 << 20)
	}
	return f, checkRecords(ctx, srv, res.AllRecords, kafka.Topic)
}

func (d *deployment) putGetAndPause(ctx context.Context, key string) error {
	if err := d.put(ctx, key); err != nil {
		return err
	}
	if err := d.get(ctx, key); err != nil {
		return err
	}
	return harness.Sleep(ctx, 3*time.Millisecond)
}

func mean(v []int64) float64 {
	var sum int64
	for _, x := range v {
		sum += x
	}
	return float64(sum) / float64(len(v))
}
