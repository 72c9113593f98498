package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/floor"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

const recordCost = "server µs/record"

// applications measures workloads of many small requests, with the default settings of franz-go and Felix.
func (b *bench) applications(ctx context.Context) {
	variants := []variant{kafkaVariant, felixVariant}
	for i := range variants {
		variants[i].DefaultRetention = true // a check of 1,000 logs in every second would count as CPU time per record
	}
	b.stopSharedServers()
	b.application(ctx, "producers-500", "500 producers write to 100 topics of 10 partitions, five to each topic. They "+
		"take turns to send ten records with a new key, which form one batch. Latency ends at the acknowledgement.",
		load.Spec{Producers: 500, Topics: 100, Partitions: floor.Partitions, RecordsPerKey: 10, Rate: 20_000},
		func(spec load.Spec) comparison {
			setUp := func(ctx context.Context, v variant) (trial, error) {
				if v.Kind == server.Floor {
					return b.setUpFloor(ctx, spec)
				}
				return b.sameTopicTrials(spec, applicationFigures)(ctx, v)
			}
			return comparison{variants: append(slices.Clip(variants), floorVariant), jvmWarmUp: 3 * time.Minute, setUp: setUp}
		})
	b.application(ctx, "groups-50", "One producer writes records without keys to 4 partitions. 50 groups of one "+
		"consumer each read all of them, and commit every 5 s at evenly spread times. Latency ends at each delivery. A "+
		"record counts once, although it is delivered 50 times.",
		load.Spec{Producers: 1, Groups: 50, Partitions: 4, Rate: 2000},
		func(spec load.Spec) comparison {
			return comparison{variants: variants, setUp: b.newTopicTrials(spec, applicationFigures)}
		})
	b.application(ctx, "replicas-3", "Five producers write records without keys to 6 partitions with 3 replicas. "+
		"Latency ends at the acknowledgement. CPU time is the sum of all nodes.",
		load.Spec{Producers: 5, Partitions: replicatedPartitions, Rate: 10_000},
		func(spec load.Spec) comparison {
			c := b.clusterComparison(b.sharedClusters(), recordCost, b.loadTrials(spec, applicationFigures))
			c.jvmWarmUp = clusterWarmUp
			return c
		})
}

// application measures the server's CPU time at spec.Rate.
func (b *bench) application(ctx context.Context, name, text string, spec load.Spec, build func(load.Spec) comparison) {
	text += " Records have 256 B and are sent in an open loop. franz-go has its defaults: idempotent acks=all, Snappy, " +
		"and a linger of 10 ms, which is part of the latency." + unequalSyncText
	// Unlike real applications, all clients share one heap, so each garbage collection delays all of them.
	spec.Kind, spec.RecordBytes, spec.Env = load.FixedRate, 256, []string{"GOGC=400"}
	s := b.newScenario("applications", name, fmt.Sprintf("Server CPU time at %.0f records/s. %s", spec.Rate, text),
		recordCost, "p50 ms", "p99 ms", "krec/s", "other cores")
	if s == nil {
		return
	}
	c := build(spec)
	c.cost, c.family = recordCost, name
	b.compare(ctx, s, c)
	s.Compare("felix", "kafka", report.Lower("CPU per record", recordCost))
	s.Compare("felix", floorVariant.name, report.Lower("CPU per record", recordCost))
}

func applicationFigures(res *load.Result) report.Figures {
	f := throughput(res)
	f[recordCost] = f["core-s/Mrec"]
	quantiles(f, "", res.Latency())
	return f
}
