package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/version"
)

// releaseCheck runs the short form of each kind that has not passed with the current code. The ledger is its only state.
type releaseCheck struct {
	kinds  []kind
	only   []string // the names of the kinds that may run; nil for all
	ledger string
	seed   string
	// run runs a kind, which appends its result to the ledger.
	run func(context.Context, kind) error
	// isCurrent reports whether a commit in the ledger has the current inputs of a kind.
	isCurrent func(k kind, commit string) bool
}

// releaseSeed derives a seed from a release's name. Each release thus meets new faults, and repeating its check cannot
// replace a seed that has failed. Neither can removing "-dev", so a development version has the seed of its release.
//
// The seed is a multiple of three, so that the three runs of the cluster campaign share one deck of faults.
func releaseSeed(release string) string {
	sum := crc32.ChecksumIEEE([]byte(strings.TrimSuffix(release, "-dev"))) % 1_000_000
	return fmt.Sprint(sum - sum%3)
}

func runReleaseCheck(ctx context.Context, o campaign.Options) error {
	check := releaseCheck{kinds: kinds, ledger: o.Ledger, seed: releaseSeed(version.Release)}
	if o.Only != "" {
		check.only = strings.Split(o.Only, ",")
	}
	repo, err := openRepository(filepath.Dir(harness.ModuleDir()))
	if err != nil {
		return err
	}
	inputs, err := repo.inputsOf(ctx, kinds)
	if err != nil {
		return err
	}
	check.isCurrent = func(k kind, commit string) bool {
		return repo.isUnchanged(context.WithoutCancel(ctx), commit, inputs[k.name].includes) // also after an interruption
	}
	check.run = func(ctx context.Context, k kind) error {
		// A cluster campaign starts its program again in new namespaces, so each kind needs its own process.
		args := []string{"-release", "-kind", k.name, "-seed", check.seed, "-ledger", o.Ledger, "-out", o.Out}
		cmd := exec.CommandContext(ctx, os.Args[0], append(args, strings.Fields(k.short)...)...)
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
		return cmd.Run()
	}
	built, err := campaign.ServerVersion()
	if err != nil {
		return err
	}
	// The ledger names a run by the server's commit, which must therefore also have the campaigns and tests that run. Only
	// Markdown may differ, because recording a result changes the ledger.
	changes, err := repo.output(ctx, "git", "status", "--porcelain", "--", ":!*.md")
	switch {
	case err != nil:
		return err
	case len(changes) > 0:
		return fmt.Errorf("these files are not committed; commit or remove them:\n%s", changes)
	case !repo.isUnchanged(ctx, built, func(file string) bool { return filepath.Ext(file) != ".md" }):
		return fmt.Errorf("the server was built from other code, that of %s: run make release-check", built)
	}
	return check.check(ctx, os.Stdout)
}

// check runs the kinds that are due, and then lists all. It fails unless each selected kind has passed with the current code.
func (c releaseCheck) check(ctx context.Context, w io.Writer) error {
	for _, name := range c.only {
		if !slices.ContainsFunc(c.kinds, func(k kind) bool { return k.name == name && k.short != "" }) {
			return fmt.Errorf("the release check does not run a campaign named %q", name)
		}
	}
	due, err := c.due()
	if err != nil {
		return err
	}
	var failures error
	for i, k := range due {
		_, _ = fmt.Fprintf(w, "\n=== %s (%d of %d)\n", k.name, i+1, len(due))
		err := c.run(ctx, k)
		if ctx.Err() != nil {
			failures = errors.Join(failures, errors.New("interrupted; repeat the command to continue"))
			break
		}
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s failed: %w", k.name, err))
		}
	}
	if due, err = c.due(); failures == nil && len(due) > 0 {
		failures = errors.New("the code changed during the check; repeat the command")
	}
	return errors.Join(failures, err, c.list(w))
}

// due returns the selected kinds that have not passed the release check with the current code.
func (c releaseCheck) due() ([]kind, error) {
	runs, err := campaign.ReadLedger(c.ledger)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(c.kinds), func(k kind) bool {
		last := runs[k.name].Last
		selected := k.short != "" && (c.only == nil || slices.ContainsFunc(c.only, k.isNamed))
		return !selected || (last.Passed && last.Release && c.isCurrent(k, last.Commit))
	}), nil
}

func (c releaseCheck) list(w io.Writer) error {
	runs, err := campaign.ReadLedger(c.ledger)
	if err != nil {
		return err
	}
	table := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	_, _ = fmt.Fprintf(table, "\nkind\tlast passed\tat commit\tfailures with seed %s\tstatus\n", c.seed) // Flush returns any error
	for _, k := range c.kinds {
		history, status := runs[k.name], "passed with older code"
		switch last := history.Last; {
		case last.Commit == "":
			status = "never run"
		case !last.Passed:
			status = "FAILED at " + last.Commit
		case !c.isCurrent(k, last.Commit):
		case last.Release || k.short == "":
			status = "passed"
		default:
			status = "passed only outside the release check"
		}
		if k.short == "" {
			status += " (run it with make campaign)"
		}
		failures := slices.DeleteFunc(history.Failures, func(r campaign.LedgerRow) bool { return r.Seed != c.seed })
		_, _ = fmt.Fprintf(table, "%s\t%s\t%s\t%d\t%s\n", k.name, history.LastPassed.Date, history.LastPassed.Commit,
			len(failures), status)
	}
	return table.Flush()
}
