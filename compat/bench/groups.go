package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// heartbeatMS is far below the default of 3 s. Members learn of a rebalance through heartbeats, so the default would
// dominate the result.
const heartbeatMS = 100

// noDelay disables Felix's initial rebalance delay, matching Kafka's configuration.
const noDelay = "FELIX_KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0"

// consumerGroups measures rebalance time and the cost of offset commits.
func (b *bench) consumerGroups(ctx context.Context) error {
	var errs []error
	for _, balancer := range []string{"range", "cooperative-sticky"} {
		members := pick(b, 10, 50)
		spec := load.Spec{
			Kind: load.Rebalance, Topic: topic, Partitions: 2 * members, Members: members, Balancer: balancer,
			HeartbeatMS: heartbeatMS,
			WarmRounds:  pick(b, 1, 5), Rounds: pick(b, 3, 9),
		}
		text := fmt.Sprintf("Time for %d franz-go members (%s) of a new group to balance %d partitions. "+
			"Median of %d groups per trial, no initial rebalance delay, heartbeats every %d ms.", members, balancer,
			spec.Partitions, spec.Rounds, heartbeatMS)
		name := map[string]string{"range": "members/eager", "cooperative-sticky": "members/cooperative"}[balancer]
		if s := b.newScenario("groups", name, text, "stable ms", "slowest ms", "generation", "server ms/group",
			"client ms/group", "other cores"); s != nil {
			errs = append(errs, b.runRebalance(ctx, s, spec))
		}
	}
	spec := load.Spec{
		Kind: load.Commit, Client: "raw", Topic: topic, Partitions: 10, Groups: pick(b, 100, 1000),
		Rate:     pick(b, 100.0, 1000.0),
		WarmRate: pick(b, 200.0, 2000.0), WarmSeconds: pick(b, 2.0, 15.0), Seconds: pick(b, 3.0, 20.0),
	}
	text := fmt.Sprintf("%d single-member groups each commit %d partitions every second and heartbeat every 3 s. "+
		"Measured for %.0f s after a %.0f s warm-up at twice the rate.", spec.Groups, spec.Partitions, spec.Seconds,
		spec.WarmSeconds)
	s := b.newScenario("groups", "commits", text, "commit p50 ms", "commit p99 ms", "commit p99.9 ms", "commit max ms",
		"server µs/commit", "client µs/commit",
		"commits/s", "other cores")
	if s != nil {
		errs = append(errs, b.runCommits(ctx, s, spec))
	}
	return errors.Join(errs...)
}

func (b *bench) runRebalance(ctx context.Context, s *report.Scenario, spec load.Spec) error {
	err := b.interleave(ctx, s, []server.Kind{server.Kafka, server.Felix}, func(ctx context.Context, k server.Kind) (f report.Figures, err error) {
		err = b.groupTrial(ctx, k, spec, func(res *load.Result) {
			sorted := slices.Sorted(slices.Values(res.RoundMS))
			rounds := float64(len(sorted))
			f = report.Figures{
				"stable ms": sorted[len(sorted)/2], "slowest ms": sorted[len(sorted)-1],
				"generation":      float64(slices.Max(res.Generations)),
				"server ms/group": 1e3 * res.ServerCPU / rounds, "client ms/group": 1e3 * res.ClientCPU / rounds,
				"other cores": res.OtherCPU / res.Seconds,
			}
		})
		return f, err
	})
	kafka, felix := string(server.Kafka), string(server.Felix)
	if s.Has(felix, "stable ms") && s.Has(kafka, "stable ms") {
		s.AtMost("time to stable relative to Kafka", s.Median(felix, "stable ms")/s.Median(kafka, "stable ms"), 1)
	}
	return err
}

func (b *bench) runCommits(ctx context.Context, s *report.Scenario, spec load.Spec) error {
	err := b.interleave(ctx, s, []server.Kind{server.Kafka, server.Felix}, func(ctx context.Context, k server.Kind) (f report.Figures, err error) {
		err = b.groupTrial(ctx, k, spec, func(res *load.Result) {
			n := float64(res.Records)
			f = report.Figures{
				"server µs/commit": 1e6 * res.ServerCPU / n, "client µs/commit": 1e6 * res.ClientCPU / n,
				"commits/s":   n / res.Seconds,
				"other cores": res.OtherCPU / res.Seconds,
			}
			quantiles(f, "commit ", res.Ack)
		})
		return f, err
	})
	kafka, felix := string(server.Kafka), string(server.Felix)
	if s.Has(felix, "commit p99 ms") && s.Has(kafka, "commit p99 ms") {
		s.AtMost("server CPU per commit relative to Kafka",
			s.Median(felix, "server µs/commit")/s.Median(kafka, "server µs/commit"), 0.4)
		s.AtMost("commit p99 relative to Kafka", s.Median(felix, "commit p99 ms")/s.Median(kafka, "commit p99 ms"), 0.5)
	}
	return err
}

// groupTrial runs a consumer group load against a new server and passes the result to measured.
func (b *bench) groupTrial(ctx context.Context, k server.Kind, spec load.Spec, measured func(*load.Result)) error {
	return b.withServer(ctx, server.Config{Kind: k, Env: []string{noDelay}}, func(srv *server.Server) error {
		if err := b.createTopic(ctx, srv, topic, spec.Partitions, nil); err != nil {
			return err
		}
		res, err := b.load(ctx, srv, spec)
		if err == nil {
			measured(res)
		}
		return err
	})
}
