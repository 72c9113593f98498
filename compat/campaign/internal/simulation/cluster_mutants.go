package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// clusterMutants test the checkers of the cluster campaign against a faulty server.
var clusterMutants = []mutant{
	droppedMarker("commit", "m.Commit"),
	droppedMarker("abort", "!m.Commit"),
	againstCopier(droppedMarker("commit", "m.Commit")),
	{
		name: "partition is assigned before it is revoked", file: "groups/consumer/heartbeat.go", workload: "owners",
		correct: "res.Assignment = new(m.Assigned)", faulty: "res.Assignment = new(m.Target)",
	},
}

// droppedMarker acknowledges one in 11 markers of a kind in partition 0 without writing it.
func droppedMarker(kind, condition string) mutant {
	const line = "participant := s.node.Records"
	return mutant{
		name: kind + " marker is dropped", file: "txn/markers.go", workload: "transfer", correct: line,
		faulty: "if " + condition + " && m.Serial%11 == 1 && to.Shard.Partition == 0 " +
			"{ return func() error { return nil } }\n" + line,
	}
}

// againstCopier leaves the detection of m to the check of Kafka's TransactionalMessageCopier.
func againstCopier(m mutant) mutant {
	m.name, m.kind, m.workload = m.name+" under Kafka's copier", "kafka-programs", "copier"
	return m
}

// RunClusterMutants builds a server with each mutant, and reports those that pass the cluster campaign.
func RunClusterMutants(ctx context.Context, o campaign.Options) (result campaign.Result, err error) {
	dir, err := os.MkdirTemp("", "felix-mutants-")
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	var detected []string
	for _, m := range clusterMutants {
		if !strings.Contains(m.name, o.Only) {
			continue
		}
		out, err := m.runCluster(ctx, o, dir)
		if err != nil {
			return result, err
		}
		// Only the checker's own violations start with the workload's name. A timeout does not count.
		if found := regexp.MustCompile("VIOLATION: " + m.workload + ": (.*)").FindSubmatch(out); found != nil {
			detected = append(detected, fmt.Sprintf("%s (%s)", m.name, found[1]))
			fmt.Printf("%s: %s\n", m.name, found[1])
		} else {
			fmt.Printf("%s: NOT DETECTED:\n%s\n", m.name, out)
			result.Violations = append(result.Violations, "not detected: "+m.name)
		}
	}
	result.Summary = "detected: " + strings.Join(detected, "; ")
	return result, nil
}

// runCluster builds the faulty server in dir and returns the output of its campaign. The campaign runs in a child
// process, because it enters private namespaces.
func (m mutant) runCluster(ctx context.Context, o campaign.Options, dir string) ([]byte, error) {
	server, err := campaign.BuildServer(ctx, dir, m.edit())
	self, selfErr := os.Executable()
	if err := errors.Join(err, selfErr); err != nil {
		return nil, fmt.Errorf("mutant %q: %w", m.name, err)
	}
	run := exec.CommandContext(ctx, self, "-kind", cmp.Or(m.kind, "cluster"), "-ledger=", "-out", dir,
		"-workloads", m.workload, "-n", fmt.Sprint(o.Rounds), "-seed", fmt.Sprint(o.Seed))
	run.Env = append(os.Environ(), "FELIX_BIN="+server)
	run.Cancel = func() error { return run.Process.Signal(os.Interrupt) } // lets it stop its nodes
	out, _ := run.CombinedOutput()                                        // the output has the result
	return out, ctx.Err()
}
