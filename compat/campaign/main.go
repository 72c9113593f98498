package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/campaign/internal/fuzz"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

// Exit codes.
const (
	exitViolation   = 1
	exitUsage       = 2
	exitInterrupted = 130
)

func main() {
	driver.MaybeServe()
	var o campaign.Options
	flag.StringVar(&o.Kind, "kind", "kill", kindNames()+"; release runs a short form of most of them")
	flag.IntVar(&o.Rounds, "n", 10, "number of rounds; minutes for soak; minutes per target for fuzz")
	flag.Uint64Var(&o.Seed, "seed", 1, "random seed; the release check derives its own from the version")
	flag.StringVar(&o.Ledger, "ledger", filepath.Join(harness.ModuleDir(), "campaign", "LEDGER.md"),
		"Markdown file to record the result in; empty to disable")
	flag.StringVar(&o.Out, "out", filepath.Join(harness.ModuleDir(), "campaign", "out"),
		"directory for the data of interrupted and failed runs")
	flag.IntVar(&o.Rate, "rate", 2000, "maximum records per second per producer")
	flag.IntVar(&o.Size, "size", 0, "bytes per record; 0 uses the campaign's default sizes")
	flag.StringVar(&o.Fsync, "fsync", "", "fsync mode: none, periodic or on_commit; by default the campaign chooses")
	flag.BoolVar(&o.Verify, "verify", true, "run felix log verify after the server stops")
	flag.IntVar(&o.Parallel, "parallel", 0, "fuzz: number of workers; 0 means one per core")
	flag.IntVar(&o.TargetTotal, "target-total", 0,
		"fuzz: skip targets whose current code has this many minutes in the ledger")
	flag.DurationVar(&o.FuzzTime, "fuzztime", 0, "fuzz: time per target, overriding -n")
	flag.StringVar(&o.Only, "only", "",
		"streams, connect, moves, mutants: filter faults by substring; "+
			"cluster, maintenance: by any of these comma-separated substrings; neighbours: filter resources by regular expression; "+
			"cluster, moves, failover: long-jobs runs that case instead; "+
			"scale: nodes, partitions or growth; release: comma-separated kinds")
	flag.IntVar(&o.Nodes, "nodes", 3, "cluster: number of nodes, 3 or 5")
	flag.StringVar(&o.Workloads, "workloads", "",
		`cluster, upgrade, moves, resize, kafka-programs: run the workloads that match this regular expression, or "all"; `+
			"by default, the seed selects a third of those of cluster and upgrade")
	flag.StringVar(&o.Previous, "previous", "",
		"upgrade, maintenance: felix binary to start from, with felixctl beside it; by default the previous release")
	flag.StringVar(&o.Protocol, "protocol", "",
		"streams, streams-eos: the group protocol, classic or streams; by default the seed selects it")
	flag.BoolVar(&o.Release, "release", false, "record the run as part of the release check, which sets this flag")
	flag.Parse()
	if o.Workloads == "all" {
		o.Workloads = "."
	}
	os.Exit(run(o))
}

// run runs the selected campaign and returns the exit code.
func run(o campaign.Options) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if o.Kind == "release" {
		if err := runReleaseCheck(ctx, o); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return exitViolation
		}
		return 0
	}
	i := slices.IndexFunc(kinds, func(k kind) bool { return k.name == o.Kind })
	if i < 0 || o.Rounds <= 0 {
		fmt.Fprintf(os.Stderr, "campaign: invalid options (kind %q, %d rounds): see -help for the kinds; rounds must be positive\n",
			o.Kind, o.Rounds)
		return exitUsage
	}
	var err error
	if o.Commit, err = campaign.ServerVersion(); err != nil {
		fmt.Fprintln(os.Stderr, "campaign:", err)
		return exitUsage
	}
	started := time.Now()
	v, err := kinds[i].run(ctx, o)
	if ctx.Err() != nil {
		fmt.Println("interrupted; repeat the command to resume a kill, groups or fuzz campaign")
		return exitInterrupted
	}
	if err != nil {
		// An error that aborts the run, such as a failed restart, also counts as a violation.
		v.Violations = append(v.Violations, err.Error())
	}
	if o.Kind != "fuzz" { // its summary has the times, and is parsed
		v.Summary += fmt.Sprint("; took ", time.Since(started).Round(time.Second))
	}
	fmt.Printf("\n%s: %s\n", o.Kind, v.Summary)
	for _, violation := range v.Violations {
		fmt.Println("VIOLATION:", violation)
	}
	if err := campaign.AppendLedger(o, v); err != nil {
		fmt.Fprintln(os.Stderr, "ledger:", err)
		return exitViolation
	}
	if o.Kind == "fuzz" {
		if err := fuzz.PrintTotals(os.Stdout, o.Ledger); err != nil {
			fmt.Fprintln(os.Stderr, "ledger:", err)
			return exitViolation
		}
	}
	if len(v.Violations) > 0 {
		return exitViolation
	}
	fmt.Println("ok")
	return 0
}
