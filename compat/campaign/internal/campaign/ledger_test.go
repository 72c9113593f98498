package campaign

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

func TestLedgerKeepsOnlyTheRunsThatCampaignsRead(t *testing.T) {
	const intro = "Some | text\n\n" + ledgerHeader
	row := func(kind string, seed int, counts, verdict string) string {
		return fmt.Sprintf("| day | %s | commit | %d | %s | %s |\n", kind, seed, counts, verdict)
	}
	const failed = "**1 violations**: lost"
	runs := []struct {
		row  string
		kept bool
	}{
		{row("fuzz", 1, "added to the next", "ok"), true},
		{row("kill", 7, releaseMark+"of the previous release", failed), false},
		{row("soak", 1, "the only one of its kind", "ok"), true},
		{row("kill", 8, releaseMark+"of this release", failed), true},
		{row("kill", 8, releaseMark+"passed before a later pass", "ok"), false},
		{row("kill", 8, "outside the release check", failed), false},
		{row("moves", 8, releaseMark+"continued", "ok"), true},
		{row("kill", 1, "the last", "ok"), true},
		{row("disk", 1, "the last that has passed", "ok"), true},
		{row("disk", 1, "failed before a later failure", failed), false},
		{row("disk", 1, "the last", failed), true},
		{row("fuzz", 1, "the last", "ok"), true},
	}
	page, want := intro, intro
	for _, run := range runs {
		page = withoutObsoleteRows(page + run.row)
		if run.kept {
			want += run.row
		}
	}
	if page != want {
		t.Errorf("got\n%s\nwant\n%s", page, want)
	}
}

func TestConcurrentCampaignsEachLeaveTheirLastRun(t *testing.T) {
	t.Setenv("PEER", "")
	file := filepath.Join(t.TempDir(), "LEDGER.md")
	kinds := []string{"disk", "groups", "kill", "moves"}
	var campaigns sync.WaitGroup
	for _, kind := range kinds {
		campaigns.Go(func() {
			for _, commit := range []string{"old", "new"} {
				if err := AppendLedger(Options{Ledger: file, Kind: kind, Commit: commit}, Result{Summary: "1 kill"}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	campaigns.Wait()
	page, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(string(page)) {
		if kind, run, ok := parseRow(line); ok {
			got = append(got, kind+" "+run.Commit)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, []string{"disk new", "groups new", "kill new", "moves new"}) {
		t.Errorf("got\n%s", page)
	}
}

func TestLedgerHasOnlyRelativePaths(t *testing.T) {
	t.Setenv("PEER", "")
	o := Options{Ledger: filepath.Join(t.TempDir(), "LEDGER.md"), Out: "/mnt/disk/out"}
	violation := harness.ModuleDir() + `/campaign/out/a ["/mnt/disk/out/b"] ` + filepath.Join(os.TempDir(), "c")
	if err := AppendLedger(o, Result{Violations: []string{violation}}); err != nil {
		t.Fatal(err)
	}
	const want = `: compat/campaign/out/a ["out/b"] c |`
	if page, err := os.ReadFile(o.Ledger); err != nil || !strings.Contains(string(page), want) {
		t.Errorf("got %q, %v; want %q", page, err, want)
	}
}

func TestLedgerHasNoPathsOfGoOrTheHomeDirectory(t *testing.T) {
	t.Setenv("GOMODCACHE", "/mnt/go/mod")
	t.Setenv("HOME", "/dev/null/ann") // go cannot create its directories there
	const text = "/mnt/go/mod/time.go is beneath (/mnt/go/mod); see /dev/null/ann/log, /dev/null/anna and GET /v1/nodes"
	const want = "GOMODCACHE/time.go is beneath (GOMODCACHE); see ~/log, /dev/null/anna and GET /v1/nodes"
	if got := relativePaths(text, Options{}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
