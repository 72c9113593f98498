package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// maxIdleBusyShare is the highest CPU utilization at which the machine counts as idle.
const maxIdleBusyShare = 0.03

// bench holds the options and results of one invocation.
type bench struct {
	in       *server.Installation
	root     string
	work     string // scratch directory, removed on exit
	trials   int
	quick    bool
	only     string // substring filter for scenario names
	servers  []server.Kind
	java     bool
	profiles string  // directory for CPU profiles of Felix; empty for none
	seconds  float64 // duration of the sustained benchmark
	run      *report.Run
}

// benchmark is a named group of scenarios that the -bench flag can select.
type benchmark struct {
	name string
	run  func(*bench, context.Context) error
}

var benchmarks = []benchmark{
	{"produce", (*bench).produceThroughput},
	{"sync-produce", (*bench).syncProduce},
	{"consume", (*bench).consumeThroughput},
	{"latency", (*bench).endToEndLatency},
	{"startup", (*bench).startupTime},
	{"partitions", (*bench).manyPartitions},
	{"footprint", (*bench).idleFootprint},
	{"sustained", (*bench).sustainedLoad},
	{"groups", (*bench).consumerGroups},
	{"offset-recovery", (*bench).offsetRecovery},
	{"cluster", (*bench).replicatedCluster},
	{"cluster-moves", (*bench).shardMoves},
	{"cluster-idle", (*bench).idleCluster},
	{"cluster-saturated", (*bench).saturatedCluster},
	{"transactions", (*bench).transactions},
	{"native-latency", (*bench).nativeLatency},
	{"native-ingest", (*bench).nativeIngest},
	{"native-fanout", (*bench).nativeFanout},
	{"native-durable", (*bench).nativeDurablePublish},
	{"native-idle", (*bench).nativeIdle},
	{"cache", (*bench).keyValueCache},
	{"queue", (*bench).workQueue},
}

// runBench parses the flags, runs the selected benchmarks and publishes the results.
func runBench(ctx context.Context, args []string) error {
	b := &bench{root: repoRoot(), run: &report.Run{Started: time.Now()}}
	fs := flag.NewFlagSet("bench", flag.ContinueOnError)
	selection := fs.String("bench", "", "comma-separated benchmarks, such as produce,native-fanout (default all)")
	fs.StringVar(&b.only, "only", "", "run only scenarios whose name contains this string")
	fs.IntVar(&b.trials, "trials", 5, "trials per server")
	fs.BoolVar(&b.quick, "quick", false, "run one short trial per scenario, as a smoke test")
	serverList := fs.String("servers", "kafka,felix,null,relay,nats,nats-tls,redis,redis-tls", "servers to run")
	fs.BoolVar(&b.java, "java", true, "include Kafka's producer-perf-test in the produce benchmark")
	fs.StringVar(&b.profiles, "cpuprofile", "",
		"directory for CPU profiles of Felix, taken in one extra trial per scenario")
	fs.Float64Var(&b.seconds, "sustained-seconds", 300, "duration of the sustained and cluster-saturated benchmarks")
	felix := fs.String("felix", filepath.Join(b.root, "bin", "felix"), "Felix's binary")
	work := fs.String("work", "", "parent directory for up to 20 GiB of scratch data (default $TMPDIR)")
	noDocs := fs.Bool("no-docs", false, "do not update docs/benchmarks.md or results/")
	if err := fs.Parse(args); err != nil {
		return err
	}
	for name := range strings.SplitSeq(*selection, ",") {
		if !anySelected(name, func(string) bool { return true }) {
			return fmt.Errorf("unknown benchmark %q: see docs/benchmarks.md", name)
		}
	}
	if b.quick {
		b.trials, b.seconds, b.java = 1, min(b.seconds, 6), false
	}
	for s := range strings.SplitSeq(*serverList, ",") {
		b.servers = append(b.servers, server.Kind(s))
	}
	if err := b.prepare(ctx, *felix, *work, *selection); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(b.work) }()
	runErr := b.runSelected(ctx, *selection)
	if slices.ContainsFunc(b.run.Scenarios, (*report.Scenario).NeedsWarmJVM) {
		b.logf("not publishing throughput, CPU or latency comparisons with Kafka: the warm-up is too short for its JVM")
		b.run.Scenarios = slices.DeleteFunc(b.run.Scenarios, (*report.Scenario).NeedsWarmJVM)
	}
	if len(b.run.Scenarios) == 0 || *noDocs {
		return runErr
	}
	path, err := b.run.Save(filepath.Join(b.root, "compat", "bench", "results"))
	if err != nil {
		return err
	}
	b.logf("results: %s", path)
	if err := rewriteDocs(b.root); err != nil {
		return err
	}
	return runErr
}

// runSelected runs the benchmarks in a comma-separated list, or all if it is empty. It continues after a failure.
func (b *bench) runSelected(ctx context.Context, list string) error {
	var failed []string
	for _, r := range benchmarks {
		if list != "" && !slices.Contains(strings.Split(list, ","), r.name) {
			continue
		}
		start := time.Now()
		if err := r.run(b, ctx); err != nil {
			b.logf("%s is incomplete: %.300v", r.name, err)
			failed = append(failed, r.name)
		}
		b.logf("%s took %.0f s", r.name, time.Since(start).Seconds())
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("failed benchmarks: %s", strings.Join(failed, ", "))
	}
	return nil
}

// prepare locates the servers, creates the scratch directory and measures the machine's background load.
func (b *bench) prepare(ctx context.Context, felix, work, selection string) (err error) {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if work == "" {
		work = os.TempDir()
	}
	if err := os.MkdirAll(work, 0o755); err != nil {
		return err
	}
	if b.work, err = os.MkdirTemp(work, "felix-bench-"); err != nil {
		return err
	}
	b.in = &server.Installation{FelixBinary: felix, Self: self, LogDir: filepath.Join(b.work, "logs")}
	isNative := func(name string) bool { return slices.Contains(nativeBenchmarks, name) }
	if anySelected(selection, isNative) {
		if err := b.prepareBaselines(ctx); err != nil {
			return err
		}
	}
	if b.has(server.Kafka) && anySelected(selection, func(name string) bool { return !isNative(name) }) {
		if b.in.KafkaLibs, err = server.FindKafka(ctx, filepath.Join(b.root, "compat")); err != nil {
			return err
		}
	}
	b.run.Quick, b.run.Trials = b.quick, b.trials
	b.run.Commit = output(ctx, "git", "-C", b.root, "rev-parse", "--short", "HEAD")
	b.run.Machine = describeMachine(b.work)
	b.run.Before, err = measureIdle(ctx, 2*time.Second)
	if err != nil {
		return err
	}
	b.logf("machine: %s; busy %.1f %%, stolen %.1f %%, quiet: %v", b.run.Machine, 100*b.run.Before.BusyShare,
		100*b.run.Before.Steal, b.run.Before.Quiet)
	return nil
}

// prepareBaselines creates certificates and builds the NATS server for the native benchmarks.
func (b *bench) prepareBaselines(ctx context.Context) (err error) {
	if b.in.TLS, err = server.NewTLSDir(filepath.Join(b.work, "tls")); err != nil {
		return err
	}
	if !b.has(server.NATS) && !b.has(server.NATSTLS) {
		return nil
	}
	b.in.NATSBinary = filepath.Join(b.work, "nats-server")
	return server.BuildNATS(ctx, filepath.Join(b.root, "compat", "bench"), b.in.NATSBinary)
}

// measureIdle measures the machine's CPU utilization over d.
func measureIdle(ctx context.Context, d time.Duration) (report.Idle, error) {
	before, err := harness.ReadMachineCPU()
	if err != nil {
		return report.Idle{}, err
	}
	if err := harness.Sleep(ctx, d); err != nil {
		return report.Idle{}, err
	}
	after, err := harness.ReadMachineCPU()
	if err != nil {
		return report.Idle{}, err
	}
	m := after.Sub(before)
	i := report.Idle{
		Seconds: d.Seconds(), BusyShare: m.Busy.Seconds() / m.Total.Seconds(),
		Steal: m.Steal.Seconds() / m.Total.Seconds(),
	}
	i.Quiet = i.BusyShare+i.Steal <= maxIdleBusyShare
	return i, nil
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

// anySelected reports whether keep accepts any benchmark in a comma-separated list. An empty list selects all.
func anySelected(list string, keep func(string) bool) bool {
	names := strings.Split(list, ",")
	return slices.ContainsFunc(benchmarks,
		func(r benchmark) bool { return (list == "" || slices.Contains(names, r.name)) && keep(r.name) })
}
