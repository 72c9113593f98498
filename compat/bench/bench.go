package main

import (
	"context"
	"debug/buildinfo"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// bench holds the options and state of one invocation.
type bench struct {
	in       *server.Installation
	work     string // scratch directory, removed on exit
	results  string // directory for results; empty to discard them
	patterns []string
	servers  []string // nil selects all that are not optional
	baseline string   // a second Felix binary
	trials   int
	repeats  int // of a trial with too much steal time
	window   time.Duration
	quick    bool
	profiles string // directory for CPU profiles; empty for none
	run      report.Run
	// The size and the replication factor of the partition in tiered/replace-disk.
	replacedGB       float64
	replacedReplicas int

	scenarios []*report.Scenario
	saved     int                       // number of scenarios that are complete
	shared    map[string]*server.Server // by configuration; see sharedServer
	clusters  clusters                  // see sharedClusters
	warmUps   map[warmKey]report.WarmUp
	cleanups  []func() error
	topics    int // number of topic names used
}

// benchmark is a named group of scenarios. Consecutive benchmarks with sharesServers set use the same processes.
type benchmark struct {
	name          string
	run           func(*bench, context.Context)
	sharesServers bool
}

var benchmarks = []benchmark{
	{"produce", (*bench).produceThroughput, true},
	{"compressed", (*bench).compressedProduce, true},
	{"consume", (*bench).consumeThroughput, true},
	{"latency", (*bench).endToEndLatency, true},
	{"share", (*bench).shareGroup, true},
	{"disk", (*bench).diskWrites, false},
	{"applications", (*bench).applications, true},
	{"cluster", (*bench).replicatedCluster, true},
	{"schemas", (*bench).schemaValidation, false},
	{"neighbour", (*bench).noisyNeighbour, false},
	{"startup", (*bench).startupTime, false},
	{"footprint", (*bench).idleFootprint, false},
	{"cluster-idle", (*bench).idleCluster, false},
	{"cluster-partitions", (*bench).manyReplicatedPartitions, false},
	{"followers", (*bench).followers, false},
	{"transactions", (*bench).transactions, false},
	{"native-latency", (*bench).nativeLatency, false},
	{"native-fanout", (*bench).nativeFanout, false},
	{"native-durable", (*bench).nativeDurablePublish, false},
	{"cache", (*bench).keyValueCache, false},
	{"http", (*bench).httpAPI, false},
	{"jobs", (*bench).jobLayouts, false},
	{"sqs", (*bench).sqsJobs, false},
	{"ids", (*bench).recordIDs, false},
	{"schedules", (*bench).schedules, false},
	{"http-json", (*bench).jsonOverHTTP, false},
	{"felixctl-schemas", (*bench).felixctlWithSchemas, false},
	{"lists", (*bench).lists, false},
	{"transitive", (*bench).transitiveCheck, false},
}

// optionalBenchmarks take a long time and much disk space, or need strace. They run only if -bench names them without a
// wildcard.
var optionalBenchmarks = []benchmark{
	{"replication", (*bench).replication, false},
	{"storage", (*bench).storage, false},
	{"tiered", (*bench).tiered, false},
	{"streams", (*bench).streamsGroups, false},
}

// flags returns the command-line flags, which set the options of b.
func (b *bench) flags(root string) *flag.FlagSet {
	fs := flag.NewFlagSet("bench", flag.ContinueOnError)
	list := func(name string, values *[]string, usage string) {
		fs.Func(name, "comma-separated "+usage, func(s string) error {
			*values = strings.Split(s, ",")
			return nil
		})
	}
	list("bench", &b.patterns, "benchmarks or scenarios, such as produce,cache/tcp/*-1 (default all but the optional)")
	list("servers", &b.servers, "servers, such as kafka,felix (default all but the optional ones)")
	fs.IntVar(&b.trials, "trials", 5, "trials per server")
	fs.IntVar(&b.repeats, "repeats", 2, "maximum repetitions of a trial with too much steal time")
	fs.DurationVar(&b.window, "window", 5*time.Second, "duration of a trial")
	fs.BoolVar(&b.quick, "quick", false, "smoke test: one short trial per server and no warm-up; implies -no-docs")
	fs.StringVar(&b.profiles, "cpuprofile", "", "directory for CPU profiles of Felix and the floor, taken in one extra trial")
	fs.StringVar(&b.in.FelixBinary, "felix", filepath.Join(root, "bin", "felix"), "Felix's binary")
	fs.StringVar(&b.baseline, "baseline", "", "a second Felix binary to compare with, in alternating trials")
	fs.StringVar(&b.results, "results", "", "save results in this directory instead; implies -no-docs")
	fs.Float64Var(&b.replacedGB, "tiered-gb", 10, "gigabytes in tiered/replace-disk")
	fs.IntVar(&b.replacedReplicas, "tiered-replicas", 2, "replicas in tiered/replace-disk: 2 or 3")
	return fs
}

// runBench parses the flags, runs the selected scenarios and publishes the results.
func runBench(ctx context.Context, args []string) error {
	b, root := &bench{in: &server.Installation{}, patterns: []string{"*"}}, repoRoot()
	fs := b.flags(root)
	work := fs.String("work", "", "parent directory for up to 30 GiB of scratch data (default $TMPDIR)")
	noDocs := fs.Bool("no-docs", false, "do not update the stored results or the documentation")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if fs.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", fs.Arg(0))
	}
	selected, err := selectBenchmarks(b.patterns)
	if err != nil {
		return err
	}
	if b.quick {
		b.trials, b.window, b.repeats = 1, 500*time.Millisecond, 0
	}
	publish := !*noDocs && !b.quick && b.results == ""
	if publish {
		b.results = resultsDir(root)
	}
	defer func() { _ = os.RemoveAll(b.work) }()
	if err := b.prepare(*work); err != nil {
		return err
	}
	if err := b.describeRun(ctx, root); err != nil {
		return err
	}
	err = b.runAll(ctx, selected)
	if publish {
		err = errors.Join(err, rewriteDocs(b.results, root))
	}
	return err
}

// selectBenchmarks returns the benchmarks that the patterns name, in the order of the patterns.
func selectBenchmarks(patterns []string) (selected []benchmark, _ error) {
	for _, pattern := range patterns {
		name, _, _ := strings.Cut(pattern, "/")
		found := false
		for i, r := range slices.Concat(benchmarks, optionalBenchmarks) {
			if optional := i >= len(benchmarks); optional && name != r.name {
				continue
			}
			if (&report.Scenario{Benchmark: r.name}).Matches(name) {
				found = true
				if !slices.ContainsFunc(selected, func(other benchmark) bool { return other.name == r.name }) {
					selected = append(selected, r)
				}
			}
		}
		if !found {
			return nil, fmt.Errorf("unknown benchmark %q: see docs/benchmarks/method.md", name)
		}
	}
	return selected, nil
}

// runAll runs the benchmarks. It continues after a failure, and returns an error that lists all failures.
func (b *bench) runAll(ctx context.Context, selected []benchmark) error {
	defer b.stopSharedServers()
	for _, r := range selected {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if !r.sharesServers {
			b.stopSharedServers()
		}
		start := time.Now()
		b.scoped(ctx, func(ctx context.Context) { r.run(b, ctx) })
		b.saveScenarios()
		b.logf("%s took %.0f s", r.name, time.Since(start).Seconds())
	}
	var errs []error
	for _, s := range b.scenarios {
		if s.Failed {
			errs = append(errs, fmt.Errorf("%s failed", s.ID()))
		}
	}
	for _, pattern := range b.patterns {
		measured := func(s *report.Scenario) bool { return s.Matches(pattern) && len(s.Trials) > 0 }
		if !slices.ContainsFunc(b.scenarios, measured) {
			errs = append(errs, fmt.Errorf("%s has no results: check -bench and -servers", pattern))
		}
	}
	return errors.Join(errs...)
}

// newScenario saves the earlier scenarios and begins a new one. It returns nil if -bench excludes the scenario.
// workload describes the load, and columns names the figures to report.
func (b *bench) newScenario(benchmark, name, workload string, columns ...string) *report.Scenario {
	b.saveScenarios()
	s := &report.Scenario{
		Benchmark: benchmark, Name: name, Workload: workload, Columns: columns, Run: b.run,
		WarmUps: map[string]report.WarmUp{},
	}
	if !slices.ContainsFunc(b.patterns, s.Matches) {
		return nil
	}
	b.scenarios = append(b.scenarios, s)
	return s
}

// saveScenarios prints and stores the scenarios that have ended since the last call.
func (b *bench) saveScenarios() {
	for _, s := range b.scenarios[b.saved:] {
		if len(s.Trials) > 0 {
			fmt.Printf("\n%s\n%s\n", s.ID(), s.Table())
		}
		if b.results != "" {
			b.fail(s, "the result", s.Save(b.results))
		}
	}
	b.saved = len(b.scenarios)
}

// prepare creates the scratch directory and the certificates.
func (b *bench) prepare(work string) (err error) {
	if b.in.Self, err = os.Executable(); err != nil {
		return err
	}
	if b.work, err = os.MkdirTemp(work, "felix-bench-"); err != nil {
		return err
	}
	b.shared, b.warmUps = map[string]*server.Server{}, map[warmKey]report.WarmUp{}
	b.in.CompatDir, b.in.WorkDir = filepath.Join(repoRoot(), "compat"), b.work
	b.in.TLS, err = server.NewTLSDir(filepath.Join(b.work, "tls"))
	return err
}

// describeRun records the build and the machine, and measures the background load.
func (b *bench) describeRun(ctx context.Context, root string) error {
	info, err := buildinfo.ReadFile(b.in.FelixBinary)
	if err != nil {
		return fmt.Errorf("no Felix binary (run make release): %w", err)
	}
	b.run = report.Run{
		Started: time.Now().Truncate(time.Second), Quick: b.quick, Build: "make release", Machine: describeMachine(b.work),
		Commit: output(ctx, "git", "-C", root, "rev-parse", "--short", "HEAD"), WindowSeconds: b.window.Seconds(),
	}
	if !slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool { return s.Key == "-pgo" }) {
		b.run.Build = "make build"
		b.logf("warning: %s is not the build that users get; run make release", b.in.FelixBinary)
	}
	before, beforeErr := harness.ReadMachineCPU()
	sleepErr := harness.Sleep(ctx, time.Second)
	after, err := harness.ReadMachineCPU()
	m := after.Sub(before)
	b.run.BusyShare = (m.Busy + m.Steal).Seconds() / m.Total.Seconds()
	b.logf("machine: %s; %.1f%% busy", b.run.Machine, 100*b.run.BusyShare)
	return errors.Join(beforeErr, sleepErr, err)
}

// describeMachine summarizes the CPUs, memory, kernel, file system and Go version.
func describeMachine(work string) string {
	var uts unix.Utsname
	_ = unix.Uname(&uts)
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info)
	var fs unix.Statfs_t
	_ = unix.Statfs(work, &fs)
	kind := map[int64]string{
		unix.EXT4_SUPER_MAGIC: "ext4", unix.TMPFS_MAGIC: "tmpfs",
		unix.XFS_SUPER_MAGIC: "xfs",
	}[fs.Type]
	if kind == "" {
		kind = fmt.Sprintf("file system %#x", fs.Type)
	}
	return fmt.Sprintf("%d CPUs, %d GiB, Linux %s, %s, %s", runtime.NumCPU(), (info.Totalram*uint64(info.Unit)+1<<29)>>30,
		unix.ByteSliceToString(uts.Release[:]), kind, runtime.Version())
}

// output runs a command and returns its trimmed standard output, or "unknown" if it fails.
func output(ctx context.Context, name string, args ...string) string {
	out, err := exec.CommandContext(ctx, name, args...).Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(out))
}

// logf prints a timestamped progress line.
func (b *bench) logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "%s "+format+"\n", append([]any{time.Now().Format("15:04:05")}, args...)...)
}
