package main

import (
	"context"
	"strings"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/campaign/internal/cluster"
	"github.com/felixlog/felix/compat/campaign/internal/disk"
	"github.com/felixlog/felix/compat/campaign/internal/fuzz"
	"github.com/felixlog/felix/compat/campaign/internal/groups"
	"github.com/felixlog/felix/compat/campaign/internal/kafkaconnect"
	"github.com/felixlog/felix/compat/campaign/internal/kafkastreams"
	"github.com/felixlog/felix/compat/campaign/internal/kill"
	"github.com/felixlog/felix/compat/campaign/internal/neighbours"
	"github.com/felixlog/felix/compat/campaign/internal/simulation"
)

// kind is a kind of campaign.
type kind struct {
	name string
	run  func(context.Context, campaign.Options) (campaign.Result, error)
	// short holds the flags of the form that the release check runs. It is empty for a kind that takes too long.
	short string
}

// kinds is in the order of the release check: those that are most likely to find a fault come first.
var kinds = []kind{
	{"upgrade", cluster.RunUpgrade, "-n 1"},
	{"cluster", cluster.Run, "-n 29"}, // about one of each fault
	{"maintenance", cluster.RunMaintenance, "-n 1"},
	{"moves", cluster.RunMoves, "-n 24"},
	{"resize", cluster.RunResize, "-n 1"},
	{"mirror", cluster.RunMirror, "-n 6"},
	{"failover", cluster.RunFailover, "-n 4"},
	{"kafka-programs", cluster.RunKafkaPrograms, "-n 3"},
	{"kill", kill.Run, "-n 10"},
	{"disk", disk.Run, "-n 3"},
	{"groups", groups.Run, "-n 3"},
	{"neighbours", neighbours.Run, "-n 1"},
	{"streams", kafkastreams.Run, "-n 2"},
	{"streams-eos", kafkastreams.Run, "-n 2"},
	{"flink", kafkastreams.Run, "-n 2"},
	{"connect", kafkaconnect.Run, "-n 2"},
	{"connect-eos", kafkaconnect.Run, "-n 2"},
	{"sim", simulation.Run, "-n 12"},
	{"cachesim", simulation.RunCacheAndQueue, "-n 6"},
	{"txnsim", simulation.RunTransactions, "-n 6"},
	{"mutants", simulation.RunMutants, "-n 12 -only commit"},
	{"cluster-mutants", simulation.RunClusterMutants, "-n 12"},
	{"soak", cluster.RunSoak, ""},
	{"scale", cluster.RunScale, ""},
	{"fuzz", fuzz.Run, ""},
}

func kindNames() string {
	var names []string
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return strings.Join(names, ", ")
}
