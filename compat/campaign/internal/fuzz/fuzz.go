package fuzz

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// fuzzGrace is the extra time a target gets for compiling, replaying its corpus and minimizing a failure.
const fuzzGrace = 15 * time.Minute

// fuzzTarget identifies a fuzz function in the root module.
type fuzzTarget struct {
	dir  string // package path, such as ./log/recordbatch
	name string // function name, such as FuzzZstd
	file string // source file, relative to the module root
}

// fuzzRun is the result of fuzzing one target.
type fuzzRun struct {
	Target   string        `json:"target"`     // log/recordbatch.FuzzZstd
	CodeHash string        `json:"generation"` // identifies the code that was fuzzed
	Elapsed  time.Duration `json:"elapsed"`    // as reported by the fuzzing engine
	Execs    int64         `json:"execs"`
	Failure  string        `json:"failure,omitempty"`
}

// runner holds the state of one run of the campaign.
type runner struct {
	o    campaign.Options
	root string    // module root
	path string    // state file
	done []fuzzRun // finished targets, including those from before an interruption
}

// Run fuzzes each target of the root module in turn for o.Rounds minutes.
func Run(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	f := &runner{
		o: o, root: filepath.Join(harness.ModuleDir(), ".."),
		path: filepath.Join(o.Out, fmt.Sprintf("fuzz-%d.json", o.Seed)),
	}
	err := f.runAll(ctx)
	v := campaign.Result{Summary: formatSummary(f.done), Skipped: len(f.done) == 0}
	for _, r := range f.done {
		if r.Failure != "" {
			v.Violations = append(v.Violations, r.Failure)
		}
	}
	if ctx.Err() != nil {
		return v, err // keep the state file so that the run can resume
	}
	if removeErr := os.Remove(f.path); !errors.Is(removeErr, os.ErrNotExist) {
		err = errors.Join(err, removeErr)
	}
	return v, err
}

// runAll fuzzes the remaining targets.
func (f *runner) runAll(ctx context.Context) error {
	if err := f.load(); err != nil {
		return err
	}
	ledger, err := readFuzzLedger(f.o.Ledger)
	if err != nil {
		return err
	}
	targets, err := f.targets(ctx)
	if err != nil {
		return err
	}
	for i, t := range targets {
		codeHash, err := f.codeHash(ctx, t)
		if err != nil {
			return err
		}
		if why := f.skipReason(t.id(), codeHash, ledger); why != "" {
			fmt.Printf("%2d/%d %s: %s\n", i+1, len(targets), t.id(), why)
			continue
		}
		r, err := f.run(ctx, t)
		if err != nil {
			return err
		}
		r.CodeHash = codeHash
		f.done = append(f.done, r)
		fmt.Printf("%2d/%d %s: %v, %d executions%s\n", i+1, len(targets), t.id(), r.Elapsed, r.Execs, failedNote(r))
		if err := f.save(); err != nil {
			return err
		}
	}
	return nil
}

// failedNote returns the suffix ", FAILED" if r failed, and "" otherwise.
func failedNote(r fuzzRun) string {
	if r.Failure != "" {
		return ", FAILED"
	}
	return ""
}

// skipReason returns the reason to skip a target, or "" if it must run.
func (f *runner) skipReason(id, codeHash string, ledger []fuzzRun) string {
	for _, r := range f.done {
		if r.Target == id && r.CodeHash == codeHash {
			return "done before the interruption"
		}
	}
	if f.o.TargetTotal <= 0 {
		return ""
	}
	total := time.Duration(0)
	for _, r := range ledger {
		if r.Target == id && r.CodeHash == codeHash {
			total += r.Elapsed
		}
	}
	// The engine reports whole seconds and may stop one second early.
	if want := time.Duration(f.o.TargetTotal) * time.Minute; total >= want-time.Duration(f.o.TargetTotal)*time.Second {
		return fmt.Sprintf("the ledger has %v of %v for this code", total, want)
	}
	return ""
}

// id returns the package-qualified name used in the ledger.
func (t fuzzTarget) id() string { return strings.TrimPrefix(t.dir, "./") + "." + t.name }

// targets lists the fuzz targets using the script behind `make fuzz`.
func (f *runner) targets(ctx context.Context) ([]fuzzTarget, error) {
	out, err := exec.CommandContext(ctx, filepath.Join(f.root, "internal", "tools", "fuzz.sh"), "list").Output()
	if err != nil {
		return nil, fmt.Errorf("list the fuzz targets: %w", err)
	}
	return parseTargets(out)
}

func parseTargets(list []byte) ([]fuzzTarget, error) {
	var out []fuzzTarget
	for line := range strings.Lines(string(list)) {
		fields := strings.Fields(line)
		if len(fields) != 3 || path.Dir(fields[2]) != strings.TrimPrefix(fields[0], "./") {
			return nil, fmt.Errorf("list of fuzz targets: %q", line)
		}
		out = append(out, fuzzTarget{dir: fields[0], name: fields[1], file: fields[2]})
	}
	if len(out) == 0 {
		return nil, errors.New("there are no fuzz targets")
	}
	return out, nil
}

// run fuzzes one target. A failing input is reported in the result, not as an error.
func (f *runner) run(ctx context.Context, t fuzzTarget) (fuzzRun, error) {
	minutes := time.Duration(f.o.Rounds) * time.Minute
	if f.o.FuzzTime > 0 {
		minutes = f.o.FuzzTime
	}
	ctx, cancel := context.WithTimeoutCause(ctx, minutes+fuzzGrace,
		fmt.Errorf("%s overran its fuzz time by %v", t.id(), fuzzGrace))
	defer cancel()
	args := []string{
		"test", "-run", "^$", "-fuzz", "^" + t.name + "$", "-fuzztime",
		minutes.String(), "-timeout", "0",
	}
	if f.o.Parallel > 0 {
		args = append(args, "-parallel", strconv.Itoa(f.o.Parallel))
	}
	cmd := exec.CommandContext(ctx, "go", append(args, t.dir)...)
	cmd.Dir = f.root
	// Use a process group so that cancellation also kills the test binary and its workers.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	runErr := cmd.Run()
	if ctx.Err() != nil {
		return fuzzRun{}, context.Cause(ctx)
	}
	r := parseFuzzOutput(out.String())
	r.Target = t.id()
	switch {
	case runErr != nil && r.Elapsed >= minutes-2*time.Second && isSpuriousDeadline(out.String()):
		fmt.Printf("%s: ignoring a deadline error from the fuzzing engine\n", r.Target)
	case runErr != nil:
		fmt.Print(out.String())
		r.Failure = fmt.Sprintf("%s: %s", r.Target, failureSummary(out.String(), runErr))
	case r.Execs == 0:
		r.Failure = r.Target + ": nothing was executed"
	}
	return r, nil
}

// fuzzProgress matches a progress line of the fuzzing engine.
var fuzzProgress = regexp.MustCompile(`(?m)^fuzz: elapsed: (\S+), execs: (\d+) `)

// parseFuzzOutput extracts the elapsed time and execution count from the last progress line.
func parseFuzzOutput(out string) fuzzRun {
	var r fuzzRun
	for _, m := range fuzzProgress.FindAllStringSubmatch(out, -1) {
		elapsed, err1 := time.ParseDuration(m[1])
		execs, err2 := strconv.ParseInt(m[2], 10, 64)
		if err1 == nil && err2 == nil {
			r.Elapsed, r.Execs = elapsed, execs
		}
	}
	return r
}

// spuriousDeadline matches the false failure that the engine reports when the fuzz time expires while it waits for a
// worker. A real hang or panic has a different message and names an input.
var spuriousDeadline = regexp.MustCompile(`(?m)^--- FAIL: Fuzz\w+ \(\S+\)\n    context deadline exceeded\nFAIL$`)

// isSpuriousDeadline reports whether the only failure in out matches spuriousDeadline.
func isSpuriousDeadline(out string) bool {
	return spuriousDeadline.MatchString(out) && strings.Count(out, "--- FAIL") == 1 &&
		!strings.Contains(out, "Failing input") && !strings.Contains(out, "panic")
}

// failureSummary returns a one-line description of a failure, with the path of the failing input if there is one.
func failureSummary(out string, err error) string {
	for line := range strings.Lines(out) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "Failing input written to") || strings.HasSuffix(line, "[build failed]") {
			return strings.ReplaceAll(line, "\t", " ")
		}
	}
	return err.Error()
}

// load restores the progress of an interrupted run with the same seed.
func (f *runner) load() error {
	b, err := os.ReadFile(f.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, &f.done); err != nil {
		return fmt.Errorf("%s: %w", f.path, err)
	}
	fmt.Printf("resuming after %d targets\n", len(f.done))
	return nil
}

func (f *runner) save() error {
	b, err := json.MarshalIndent(f.done, "", " ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(f.path), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(f.path+".new", b, 0o644); err != nil {
		return err
	}
	return os.Rename(f.path+".new", f.path)
}
