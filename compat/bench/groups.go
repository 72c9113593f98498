package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
)

// heartbeatMS is far below the default of 3 s. Members learn of a rebalance through heartbeats, so the default would
// dominate the result.
const heartbeatMS = 100

// consumerGroups measures rebalance time and the cost of offset commits.
func (b *bench) consumerGroups(ctx context.Context) {
	variants := []variant{kafkaVariant, noSyncVariant}
	for _, protocol := range [][2]string{{"eager", "range"}, {"cooperative", "cooperative-sticky"}} {
		members := pick(b, 10, 50)
		spec := load.Spec{
			Kind: load.Rebalance, Partitions: 2 * members, Members: members, Balancer: protocol[1], HeartbeatMS: heartbeatMS,
		}
		s := b.newScenario("groups", "members/"+protocol[0], fmt.Sprintf("Time for %d franz-go members (%s) of a new "+
			"group to balance %d partitions. Each trial reports the median of consecutive groups. There is no initial "+
			"rebalance delay, and heartbeats are %d ms apart.%s", members, spec.Balancer, spec.Partitions, heartbeatMS,
			noSyncText), "stable ms", "slowest ms", "generation", "server ms/group", "client ms/group", "other cores")
		if s != nil {
			b.compare(ctx, s,
				comparison{variants: variants, cost: "server ms/group", setUp: b.newTopicTrials(spec, rebalanceFigures)})
			s.Compare("felix", "kafka", report.Lower("time to stable", "stable ms", 1))
		}
	}
	groups := pick(b, 100, 1000)
	spec := load.Spec{Kind: load.Commit, Client: "raw", Partitions: 10, Groups: groups, Rate: float64(groups)}
	s := b.newScenario("groups", "commits", fmt.Sprintf("%d single-member groups each commit %d partitions every second "+
		"and heartbeat every 3 s.%s", spec.Groups, spec.Partitions, noSyncText),
		"commit p50 ms", "commit p99 ms", "commit p99.9 ms", "commit max ms", "server µs/commit", "client µs/commit",
		"commits/s", "other cores")
	if s != nil {
		b.compare(ctx, s, comparison{
			variants: variants, cost: "server µs/commit", family: s.ID(), setUp: b.newTopicTrials(spec, commitFigures),
		})
		s.Compare("felix", "kafka", report.Lower("CPU", "server µs/commit", 0.4), report.Lower("p99", "commit p99 ms", 0.5))
	}
}

func rebalanceFigures(res *load.Result) report.Figures {
	sorted := slices.Sorted(slices.Values(res.RoundMS))
	rounds := float64(len(sorted))
	return report.Figures{
		"stable ms": sorted[len(sorted)/2], "slowest ms": sorted[len(sorted)-1],
		"generation":      float64(slices.Max(res.Generations)),
		"server ms/group": 1e3 * res.ServerCPU / rounds, "client ms/group": 1e3 * res.ClientCPU / rounds,
		"other cores": res.OtherCPU / res.Seconds,
	}
}

func commitFigures(res *load.Result) report.Figures {
	n := float64(res.Records)
	f := report.Figures{
		"server µs/commit": 1e6 * res.ServerCPU / n, "client µs/commit": 1e6 * res.ClientCPU / n,
		"commits/s": n / res.Seconds, "other cores": res.OtherCPU / res.Seconds,
	}
	quantiles(f, "commit ", res.Ack)
	return f
}
