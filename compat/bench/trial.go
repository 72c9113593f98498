package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// loadTimeout limits the run time of a client process.
const loadTimeout = 15 * time.Minute

// newScenario adds a scenario to the run. It returns nil if -only excludes the scenario. row is the benchmark's name,
// workload describes the load, and columns names the figures to report.
func (b *bench) newScenario(row, name, workload string, columns ...string) *report.Scenario {
	if !strings.Contains(name, b.only) {
		return nil
	}
	s := &report.Scenario{Benchmark: row, Name: name, Workload: workload, Columns: columns}
	b.run.Scenarios = append(b.run.Scenarios, s)
	return s
}

// has reports whether -servers enables k.
func (b *bench) has(k server.Kind) bool { return slices.Contains(b.servers, k) }

// interleave runs trials that alternate between the servers in kinds, skipping those that -servers disables.
func (b *bench) interleave(
	ctx context.Context, s *report.Scenario, kinds []server.Kind,
	trial func(ctx context.Context, k server.Kind) (report.Figures, error),
) error {
	var some []server.Kind
	for _, k := range kinds {
		if b.has(k) {
			some = append(some, k)
		}
	}
	return b.runTrials(ctx, s, some, trial)
}

// runTrials runs b.trials rounds with one trial per server, plus a profiled Felix trial if requested. A server whose
// trial fails is skipped in later rounds, and its error is returned at the end.
func (b *bench) runTrials(
	ctx context.Context, s *report.Scenario, kinds []server.Kind,
	trial func(ctx context.Context, k server.Kind) (report.Figures, error),
) error {
	var errs []error
	broken := map[server.Kind]bool{}
	one := func(k server.Kind, counted bool) {
		if broken[k] {
			return
		}
		f, err := trial(ctx, k)
		if err != nil {
			broken[k] = true
			err = fmt.Errorf("%s %s on %s: %w", s.Benchmark, s.Name, k, err)
			b.logf("%v", err)
			errs = append(errs, err)
			s.Notes = append(s.Notes, fmt.Sprintf("%s could not be measured: %v", k, err))
			return
		}
		if counted && len(f) > 0 {
			s.Add(string(k), f)
			b.logf("%s %-28s %-8s %s", s.Benchmark, s.Name, k, formatFigures(s.Columns, f))
		}
	}
	for range b.trials {
		for _, k := range kinds {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			one(k, true)
		}
	}
	for _, k := range kinds {
		if b.profiles == "" || !strings.HasPrefix(string(k), string(server.Felix)) { // also matches Felix variants
			continue
		}
		ctx := context.WithValue(ctx, profileKey{},
			filepath.Join(b.profiles, safeFileName(s.Benchmark+"-"+s.Name+"-"+string(k))+".pprof"))
		f, err := trial(ctx, k)
		b.logf("%s %-28s profiled %s %s %v", s.Benchmark, s.Name, k, formatFigures(s.Columns, f), errorText(err))
	}
	return errors.Join(errs...)
}

// profileKey is the context key for the output path of a trial's CPU profile.
type profileKey struct{}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func safeFileName(s string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune("/ ,", r) {
			return '-'
		}
		return r
	}, s)
}

func formatFigures(columns []string, f report.Figures) string {
	var sb strings.Builder
	for _, c := range columns {
		if v, ok := f[c]; ok {
			fmt.Fprintf(&sb, "%s=%.4g ", c, v)
		}
	}
	return sb.String()
}

// dir returns a fresh data directory.
func (b *bench) dir(k server.Kind) (string, error) {
	parent, err := os.MkdirTemp(b.work, string(k)+"-")
	return filepath.Join(parent, "data"), err
}

// syncDisks writes back dirty pages so that they do not slow the next trial.
func syncDisks() { unix.Sync() }

// withServer starts a server, calls f and stops the server. It uses a temporary directory unless cfg.DataDir is set.
func (b *bench) withServer(ctx context.Context, cfg server.Config, f func(*server.Server) error) (err error) {
	keep := cfg.DataDir != ""
	if !keep {
		if cfg.DataDir, err = b.dir(cfg.Kind); err != nil {
			return err
		}
		defer func() {
			err = errors.Join(err, os.RemoveAll(filepath.Dir(cfg.DataDir)))
			syncDisks()
		}()
	}
	s, err := b.in.Start(ctx, cfg)
	if err != nil {
		return err
	}
	if err := f(s); err != nil {
		_ = s.Kill()
		return fmt.Errorf("%w%s", err, lastLogError(s.LogPath))
	}
	if keep {
		return s.Stop()
	}
	// The data is discarded, so a clean shutdown is unnecessary.
	return s.Kill()
}

// lastLogError formats the last warning or error in a server's log as an error message suffix.
func lastLogError(path string) string {
	out, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	var last string
	for line := range strings.Lines(string(out)) {
		if strings.Contains(line, "WARN") || strings.Contains(line, "ERROR") || strings.Contains(line, "panic") {
			last = strings.TrimSpace(line)
		}
	}
	if last == "" {
		return ""
	}
	return "; last logged error: " + last[:min(len(last), 300)]
}

// load runs a client process against s and returns its measurements.
func (b *bench) load(ctx context.Context, s *server.Server, spec load.Spec) (*load.Result, error) {
	return b.loadWithCallback(ctx, s, spec, func() {})
}

// loadWithCallback is like load, but calls began when the measurement starts.
func (b *bench) loadWithCallback(
	ctx context.Context, s *server.Server, spec load.Spec, began func(),
) (*load.Result, error) {
	spec.Broker, spec.ServerPID = s.Addr, s.PID()
	return b.runClient(ctx, s.Metrics, spec, began)
}

// runClient runs a client process against spec.Broker. metrics is the address of the server to profile, if any.
func (b *bench) runClient(ctx context.Context, metrics string, spec load.Spec, began func()) (*load.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	if spec.Client == "" {
		spec.Client = "franz"
	}
	in, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, b.in.Self, "load")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Stdin, cmd.Env = bytes.NewReader(in), append(os.Environ(), spec.Env...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	var res *load.Result
	profiled := func() error { return nil }
	lines := bufio.NewScanner(out)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		if lines.Text() == "begin" {
			began()
			profiled = b.startProfile(ctx, metrics)
			continue
		}
		r := &load.Result{}
		if err := json.Unmarshal(lines.Bytes(), r); err == nil {
			res = r
		}
	}
	err = cmd.Wait()
	if perr := profiled(); perr != nil {
		b.logf("no profile: %v", perr)
	}
	if err != nil || res == nil {
		return nil, fmt.Errorf("client: %w: %s", orNoResult(err), strings.TrimSpace(stderr.String()))
	}
	return res, nil
}

// orNoResult returns err, or a "no result" error if err is nil.
func orNoResult(err error) error {
	if err == nil {
		return errors.New("no result")
	}
	return err
}

// throughput computes the throughputColumns from a load result.
func throughput(r *load.Result) report.Figures {
	gb := float64(r.Bytes) / 1e9
	f := report.Figures{
		"MB/s": float64(r.Bytes) / 1e6 / r.Seconds, "krec/s": float64(r.Records) / 1e3 / r.Seconds,
		"core-s/GB": r.ServerCPU / gb, "core-s/Mrec": r.ServerCPU / (float64(r.Records) / 1e6),
		"client core-s/GB": r.ClientCPU / gb, "other cores": r.OtherCPU / r.Seconds, "seconds": r.Seconds,
	}
	if r.WireBytes > 0 {
		f["wire MB/s"] = float64(r.WireBytes) / 1e6 / r.Seconds
	}
	if r.Batches > 0 {
		f["batch KB"] = float64(r.Bytes) / 1e3 / float64(r.Batches)
	}
	return f
}

// throughputColumns lists the table columns of throughput scenarios.
var throughputColumns = []string{
	"MB/s", "krec/s", "core-s/GB", "core-s/Mrec", "wire MB/s", "batch KB",
	"client core-s/GB", "other cores", "seconds",
}

// quantiles adds latencies to f under a prefix.
func quantiles(f report.Figures, prefix string, q *load.Quantiles) {
	if q != nil {
		f[prefix+"p50 ms"], f[prefix+"p99 ms"], f[prefix+"p99.9 ms"], f[prefix+"max ms"] = q.P50, q.P99, q.P999, q.Max
	}
}

// pick returns full, or quick on a quick run.
func pick[T any](b *bench, quick, full T) T {
	if b.quick {
		return quick
	}
	return full
}
