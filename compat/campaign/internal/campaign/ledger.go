package campaign

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/gofrs/flock"

	"github.com/felixlog/felix/compat/harness"
)

// ledgerHeader is written at the top of a new ledger file.
const ledgerHeader = "# Campaigns\n\n| date | kind | commit | seed | counts | verdict |\n|---|---|---|---|---|---|\n"

// releaseMark starts the counts of a run by the release check. Other runs may have left out faults or workloads.
const releaseMark = "release check: "

// summedKind is the kind whose runs all stay in the ledger, because its campaign adds up their times.
const summedKind = "fuzz"

// ServerVersion returns the commit that the binary under test was built from, or "kafka".
func ServerVersion() (string, error) {
	if os.Getenv("PEER") == string(harness.Kafka) {
		return "kafka", nil
	}
	out, err := exec.Command(FelixBinary(), "--version").Output()
	if err != nil {
		return "", fmt.Errorf("%s --version: %w", FelixBinary(), err)
	}
	words := strings.Fields(string(out))
	if len(words) == 0 {
		return "", errors.New("felix --version printed nothing")
	}
	version := words[len(words)-1]
	if _, commit, ok := strings.Cut(version, "+"); ok {
		return commit, nil
	}
	return version, nil
}

// AppendLedger appends the result of a run to the Markdown table in o.Ledger, and removes the rows that it makes
// obsolete. Several processes may call it at once.
func AppendLedger(o Options, v Result) error {
	if o.Ledger == "" || v.Skipped && len(v.Violations) == 0 || os.Getenv("PEER") == string(harness.Kafka) {
		return nil
	}
	if o.Release {
		v.Summary = releaseMark + v.Summary
	}
	outcome := "ok"
	if len(v.Violations) > 0 {
		first, _, _ := strings.Cut(v.Violations[0], "\n")
		outcome = fmt.Sprintf("**%d violations**: %s", len(v.Violations), strings.ReplaceAll(first, "|", "/"))
	}
	row := fmt.Sprintf("| %s | %s | %s | %d | %s | %s |\n", time.Now().UTC().Format("2006-01-02 15:04"), o.Kind,
		o.Commit, o.Seed, relativePaths(v.Summary, o), relativePaths(outcome, o))

	// The file is replaced, so the lock is on its directory.
	lock := flock.New(filepath.Dir(o.Ledger), flock.SetFlag(os.O_RDONLY))
	if err := lock.Lock(); err != nil {
		return fmt.Errorf("lock the directory of %s: %w", o.Ledger, err)
	}
	return errors.Join(addRow(o.Ledger, row), lock.Unlock())
}

// addRow replaces the ledger atomically, so that an interruption or a concurrent reader never meets half of it.
func addRow(file, row string) error {
	page, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	text := withoutObsoleteRows(cmp.Or(string(page), ledgerHeader) + row)
	if err := os.WriteFile(file+".tmp", []byte(text), 0o644); err != nil {
		return err
	}
	return os.Rename(file+".tmp", file)
}

// withoutObsoleteRows removes the runs that no campaign reads from a ledger. These stay: each kind's last run and last
// passed run, the failures of the latest release's check, and all runs of summedKind.
func withoutObsoleteRows(page string) string {
	var kept []string
	var releaseSeed string
	ranLater, passedLater := map[string]bool{}, map[string]bool{}
	for _, line := range slices.Backward(slices.Collect(strings.Lines(page))) {
		kind, run, ok := parseRow(line)
		if !ok || kind == summedKind {
			kept = append(kept, line)
			continue
		}
		if run.Release {
			releaseSeed = cmp.Or(releaseSeed, run.Seed) // each release has its own
		}
		isLastPassed := run.Passed && !passedLater[kind]
		// The release check counts these, so that repeating it until it passes hides nothing.
		failedThisRelease := !run.Passed && run.Release && run.Seed == releaseSeed
		if !ranLater[kind] || isLastPassed || failedThisRelease {
			kept = append(kept, line)
		}
		ranLater[kind], passedLater[kind] = true, passedLater[kind] || run.Passed
	}
	slices.Reverse(kept)
	return strings.Join(kept, "")
}

// relativePaths removes this machine's directories from the paths in text. A path becomes relative to the repository,
// or else starts with the name of the output directory or of an entry in the temporary directory. In other paths,
// GOMODCACHE, GOCACHE, GOROOT and "~" replace the directories that they name.
func relativePaths(text string, o Options) string {
	dirs := []string{filepath.Dir(harness.ModuleDir())}
	if out, err := filepath.Abs(o.Out); err == nil && o.Out != "" {
		dirs = append(dirs, filepath.Dir(out))
	}
	const pathStart = `(^|[^\w./-])`
	for _, dir := range append(dirs, filepath.Clean(os.TempDir())) {
		text = regexp.MustCompile(pathStart+regexp.QuoteMeta(dir+"/")).ReplaceAllString(text, "$1")
	}
	abbreviate := func(dir, name string) {
		if filepath.IsAbs(dir) && dir != "/" {
			text = regexp.MustCompile(pathStart+regexp.QuoteMeta(dir)+`($|[^\w-])`).ReplaceAllString(text, "${1}"+name+"$2")
		}
	}
	for _, name := range []string{"GOMODCACHE", "GOCACHE", "GOROOT"} { // the compiler's messages have these paths
		if dir, err := exec.Command("go", "env", name).Output(); err == nil {
			abbreviate(strings.TrimSpace(string(dir)), name)
		}
	}
	abbreviate(os.Getenv("HOME"), "~")
	return text
}

// LedgerRow is a recorded run. Commit is empty if there is none.
type LedgerRow struct {
	Date, Commit, Seed string
	Passed             bool
	Release            bool // see Options.Release
}

// History holds the latest runs of one kind.
type History struct {
	Last, LastPassed LedgerRow
	Failures         []LedgerRow // the failed runs of release checks that the ledger still has
}

// ReadLedger returns the history of each kind in a ledger.
func ReadLedger(file string) (map[string]History, error) {
	page, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	kinds := map[string]History{}
	for line := range strings.Lines(string(page)) {
		kind, run, ok := parseRow(line)
		if !ok {
			continue
		}
		h := kinds[kind]
		h.Last = run
		if h.Last.Passed {
			h.LastPassed = h.Last
		} else if h.Last.Release {
			h.Failures = append(h.Failures, h.Last)
		}
		kinds[kind] = h
	}
	return kinds, nil
}

// parseRow parses a line of a ledger. ok is false for the table's header and for other text.
func parseRow(line string) (kind string, run LedgerRow, ok bool) {
	cells := strings.Split(strings.Trim(line, "| \n"), " | ")
	if len(cells) < 6 || cells[0] == "date" {
		return "", LedgerRow{}, false
	}
	return cells[1], LedgerRow{
		Date: cells[0], Commit: cells[2], Seed: cells[3],
		Passed: cells[len(cells)-1] == "ok", Release: strings.HasPrefix(cells[4], releaseMark),
	}, true
}
