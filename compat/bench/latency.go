package main

import (
	"context"
	"fmt"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

var latencyColumns = []string{
	"e2e p99 ms", "e2e p50 ms", "e2e p99.9 ms", "e2e max ms", "ack p50 ms", "ack p99 ms", "core-s/Mrec", "other cores",
}

// endToEndLatency measures the latency from scheduled send to consumption, with one producer and one consumer. The
// first scenario has many requests, so that Kafka compiles its request path during the warm-up.
func (b *bench) endToEndLatency(ctx context.Context) {
	for _, p := range []struct {
		kind      string
		rate, p99 float64
	}{
		{"rate", 10_000, 0.25},
		{"rate", 1000, 0.25},
		{"sweep", 30_000, 0},
		{"sweep", 100_000, 0},
		{"sweep", 200_000, 0},
		{"on_commit", 10_000, 0.2},
		{"on_commit", 1000, 0.2},
	} {
		c := comparison{variants: kafkaVariants, cost: "core-s/Mrec", setUp: b.newTopicTrials(load.Spec{
			Kind: load.Latency, Partitions: 1, RecordBytes: 256, Acks: -1, Idempotent: true, Consumers: 1, Rate: p.rate,
		}, loadFigures)}
		x, durability := p.rate, noSyncText
		switch p.kind {
		case "sweep":
			c = c.sweep()
		case "on_commit":
			x, durability, c.variants, c.family = 0, onCommitText, onCommitVariants, "latency/on_commit"
		}
		s := b.newScenario("latency", fmt.Sprintf("%s-%.0f", p.kind, p.rate), fmt.Sprintf("franz-go, 256 B records at "+
			"%.0f/s, open loop, no linger, idempotent acks=all, 1 partition, plaintext.%s", p.rate, durability),
			latencyColumns...)
		if s != nil {
			s.X = x
			b.compare(ctx, s, c)
			s.Compare("felix", "kafka", report.Lower("p99", "e2e p99 ms", p.p99), report.Lower("p50", "e2e p50 ms", 0))
		}
	}
}

// newTopicTrials returns a setUp function whose trials each run spec on new topics of a shared server.
func (b *bench) newTopicTrials(spec load.Spec, figures func(*load.Result) report.Figures) setUpFunc {
	return func(ctx context.Context, v variant) (trial, error) {
		srv, err := b.sharedServer(ctx, v)
		return func(ctx context.Context, window time.Duration) (f report.Figures, err error) {
			b.scoped(ctx, func(ctx context.Context) {
				spec := timed(spec, window)
				if err = b.newTopics(ctx, srv, &spec, topicConfigs(v, -1)); err != nil {
					return
				}
				var res *load.Result
				if res, err = b.load(ctx, srv, spec); err == nil {
					f, err = figures(res), checkRecords(ctx, srv, res.AllRecords, spec.TopicNames()...)
				}
			})
			return f, err
		}, err
	}
}

// loadFigures returns the throughput and the latencies of a load.
func loadFigures(res *load.Result) report.Figures {
	f := throughput(res)
	quantiles(f, "e2e ", res.EndToEnd)
	quantiles(f, "ack ", res.Ack)
	return f
}
