package campaign

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

// ledgerHeader is written at the top of a new ledger file.
const ledgerHeader = "# Campaigns\n\n| date | kind | commit | seed | counts | verdict |\n|---|---|---|---|---|---|\n"

// releaseMark starts the counts of a run by the release check. Other runs may have left out faults or workloads.
const releaseMark = "release check: "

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

// AppendLedger appends the result of a run to the Markdown table in o.Ledger.
func AppendLedger(o Options, v Result) error {
	if o.Ledger == "" || v.Skipped && len(v.Violations) == 0 || os.Getenv("PEER") == string(harness.Kafka) {
		return nil
	}
	if o.Release {
		v.Summary = releaseMark + v.Summary
	}
	f, err := os.OpenFile(o.Ledger, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return errors.Join(err, f.Close())
	}
	text := ""
	if info.Size() == 0 {
		text = ledgerHeader
	}
	outcome := "ok"
	if len(v.Violations) > 0 {
		first, _, _ := strings.Cut(v.Violations[0], "\n")
		outcome = fmt.Sprintf("**%d violations**: %s", len(v.Violations), strings.ReplaceAll(first, "|", "/"))
	}
	text += fmt.Sprintf("| %s | %s | %s | %d | %s | %s |\n", time.Now().UTC().Format("2006-01-02 15:04"), o.Kind,
		o.Commit, o.Seed, relativePaths(v.Summary, o), relativePaths(outcome, o))
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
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
	Failures         []LedgerRow // all failed runs of release checks
}

// ReadLedger returns the history of each kind in a ledger.
func ReadLedger(file string) (map[string]History, error) {
	page, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	kinds := map[string]History{}
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if len(cells) < 6 {
			continue
		}
		h := kinds[cells[1]]
		h.Last = LedgerRow{cells[0], cells[2], cells[3], cells[len(cells)-1] == "ok", strings.HasPrefix(cells[4], releaseMark)}
		if h.Last.Passed {
			h.LastPassed = h.Last
		} else if h.Last.Release {
			h.Failures = append(h.Failures, h.Last)
		}
		kinds[cells[1]] = h
	}
	return kinds, nil
}
