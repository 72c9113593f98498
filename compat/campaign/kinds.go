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
	run  runFunc
	// short holds the flags of the form that the release check runs. It is empty for a kind that takes too long.
	short string
	code  kindCode
}

type runFunc func(context.Context, campaign.Options) (campaign.Result, error)

// releaseMutants selects the mutants of the release check by name.
const releaseMutants = "commit"

// kinds is in the order of the release check: those that are most likely to find a fault come first.
var kinds = []kind{
	{"upgrade", cluster.RunUpgrade, "-n 1", inCluster("upgrade")},
	// Three consecutive seeds run every workload and every fsync mode, and about one of each fault.
	{"cluster", cluster.Run, "-n 11", inCluster()},
	{"cluster+1", withLaterSeed(cluster.Run, 1), "-n 11", inCluster()},
	{"cluster+2", withLaterSeed(cluster.Run, 2), "-n 11", inCluster()},
	{"maintenance", cluster.RunMaintenance, "-n 1", inCluster("maintenance", "applications")},
	{"moves", cluster.RunMoves, "-n 24", inCluster("moves")},
	{"resize", cluster.RunResize, "-n 1", inCluster("resize")},
	{"mirror", cluster.RunMirror, "-n 6", inCluster()},
	{"failover", cluster.RunFailover, "-n 4", inCluster("failover")},
	{"kafka-programs", cluster.RunKafkaPrograms, "-n 3", inCluster("programs")},
	// The release's seed selects periodic syncs, and the next but one on_commit.
	{"kill", kill.Run, "-n 10", inPackage("kill")},
	{"kill+2", withLaterSeed(kill.Run, 2), "-n 10", inPackage("kill")},
	{"disk", disk.Run, "-n 3", inPackage("disk")},
	{"disk+2", withLaterSeed(disk.Run, 2), "-n 3", inPackage("disk")},
	{"groups", groups.Run, "-n 3", inPackage("groups")},
	{"neighbours", neighbours.Run, "-n 1", inPackage("neighbours", "./compat/exhaustion")},
	{"streams", kafkastreams.Run, "-n 2", inPackage("kafkastreams")},
	// Two consecutive seeds select both group protocols.
	{"streams-eos", kafkastreams.Run, "-n 2", inPackage("kafkastreams")},
	{"streams-eos+1", withLaterSeed(kafkastreams.Run, 1), "-n 2", inPackage("kafkastreams")},
	{"flink", kafkastreams.Run, "-n 2", inPackage("kafkastreams")},
	{"connect", kafkaconnect.Run, "-n 2", inPackage("kafkaconnect")},
	{"connect-eos", kafkaconnect.Run, "-n 2", inPackage("kafkaconnect")},
	{"sim", simulation.Run, "-n 12", inPackage("simulation", simulation.ReplicaPackage)},
	{"cachesim", simulation.RunCacheAndQueue, "-n 6", inPackage("simulation", simulation.BrokerPackage)},
	{"txnsim", simulation.RunTransactions, "-n 6", inPackage("simulation", simulation.BrokerPackage)},
	{
		"mutants", simulation.RunMutants, "-n 12 -only " + releaseMutants,
		inPackage("simulation", simulation.MutantPackages(releaseMutants)...),
	},
	{
		// It starts the kinds cluster and kafka-programs as child processes.
		"cluster-mutants", simulation.RunClusterMutants, "-n 12",
		kindCode{packages: []string{"simulation", clusterPackage}, ownFiles: []string{"programs"}},
	},
	{"soak", cluster.RunSoak, "", inCluster("soak")},
	{"scale", cluster.RunScale, "", inCluster("scale")},
	{"fuzz", fuzz.Run, "", inPackage("fuzz", "./...")},
}

func inPackage(name string, tests ...string) kindCode {
	return kindCode{packages: []string{name}, tests: tests}
}

func inCluster(ownFiles ...string) kindCode {
	return kindCode{packages: []string{clusterPackage}, ownFiles: ownFiles}
}

// withLaterSeed adds offset to the seed of a run. A kind that uses it has its own row in the ledger, under the given
// seed.
func withLaterSeed(run runFunc, offset uint64) runFunc {
	return func(ctx context.Context, o campaign.Options) (campaign.Result, error) {
		o.Seed += offset
		return run(ctx, o)
	}
}

// isNamed reports whether name is that of k, or that of the kind which k runs with a later seed.
func (k kind) isNamed(name string) bool { return k.name == name || strings.HasPrefix(k.name, name+"+") }

func kindNames() string {
	var names []string
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return strings.Join(names, ", ")
}
