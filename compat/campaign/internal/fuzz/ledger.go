package fuzz

import (
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
)

// fuzzEntry matches one target's entry in a ledger row: target@codehash, duration and executions, such as
// "log.FuzzSnapshot@1a2b3c4d 10m0s 123456". Old rows are parsed too, so the format must not change.
var fuzzEntry = regexp.MustCompile(`([\w./-]+\.Fuzz\w+)@([0-9a-f]{8}) (\S+?) (\d+)(?:;| \|)`)

// formatSummary formats runs for a ledger row.
func formatSummary(runs []fuzzRun) string {
	var entries []string
	total := time.Duration(0)
	for _, r := range runs {
		total += r.Elapsed
		entries = append(entries, fmt.Sprintf("%s@%s %v %d", r.Target, r.CodeHash, r.Elapsed, r.Execs))
	}
	return fmt.Sprintf("%d targets, %v; target@code time executions: %s", len(runs), total, strings.Join(entries, "; "))
}

// parseFuzzLedger returns the entries of all fuzz rows in the ledger.
func parseFuzzLedger(page string) ([]fuzzRun, error) {
	var out []fuzzRun
	for line := range strings.Lines(page) {
		cells := strings.SplitN(line, "|", 4)
		if len(cells) < 4 || strings.TrimSpace(cells[2]) != "fuzz" {
			continue
		}
		for _, m := range fuzzEntry.FindAllStringSubmatch(line, -1) {
			elapsed, err1 := time.ParseDuration(m[3])
			execs, err2 := strconv.ParseInt(m[4], 10, 64)
			if err := errors.Join(err1, err2); err != nil {
				return nil, fmt.Errorf("ledger entry %q: %w", m[0], err)
			}
			out = append(out, fuzzRun{Target: m[1], CodeHash: m[2], Elapsed: elapsed, Execs: execs})
		}
	}
	return out, nil
}

// readFuzzLedger reads the fuzz entries of a ledger file. A missing file has no entries.
func readFuzzLedger(page string) ([]fuzzRun, error) {
	if page == "" {
		return nil, nil
	}
	b, err := os.ReadFile(page)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return parseFuzzLedger(string(b))
}

// fuzzTotal is the sum of one target's ledger entries.
type fuzzTotal struct {
	target     string
	elapsed    time.Duration // across all code hashes
	execs      int64
	latest     string // code hash of the newest entry
	latestTime time.Duration
}

// fuzzTotals sums runs by target and sorts the result by name. runs must be ordered oldest first.
func fuzzTotals(runs []fuzzRun) []fuzzTotal {
	byTarget := map[string]*fuzzTotal{}
	perHash := map[string]map[string]time.Duration{}
	for _, r := range runs {
		t := byTarget[r.Target]
		if t == nil {
			t = &fuzzTotal{target: r.Target}
			byTarget[r.Target], perHash[r.Target] = t, map[string]time.Duration{}
		}
		t.elapsed += r.Elapsed
		t.execs += r.Execs
		t.latest = r.CodeHash
		perHash[r.Target][r.CodeHash] += r.Elapsed
		t.latestTime = perHash[r.Target][r.CodeHash]
	}
	var out []fuzzTotal
	for _, t := range byTarget {
		out = append(out, *t)
	}
	slices.SortFunc(out, func(a, b fuzzTotal) int { return strings.Compare(a.target, b.target) })
	return out
}

// PrintTotals writes a table of the total fuzzing time per target recorded in the ledger.
func PrintTotals(w io.Writer, page string) error {
	runs, err := readFuzzLedger(page)
	if err != nil {
		return err
	}
	text := "\ntarget\ttotal time\texecutions\tlatest code\ttime on latest\n"
	all, execs := time.Duration(0), int64(0)
	for _, t := range fuzzTotals(runs) {
		text += fmt.Sprintf("%s\t%v\t%d\t%s\t%v\n", t.target, t.elapsed, t.execs, t.latest, t.latestTime)
		all, execs = all+t.elapsed, execs+t.execs
	}
	text += fmt.Sprintf("all\t%v\t%d\t\t\n", all, execs)
	table := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	if _, err := io.WriteString(table, text); err != nil {
		return err
	}
	return table.Flush()
}
