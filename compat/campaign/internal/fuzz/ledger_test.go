package fuzz

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// Entries of passed and failed fuzz runs must be read back, and rows of other campaigns ignored.
func TestFuzzLedgerRoundTrip(t *testing.T) {
	page := filepath.Join(t.TempDir(), "LEDGER.md")
	t.Setenv("PEER", "")
	t.Setenv("FELIX_BIN", fakeFelix(t))
	first := []fuzzRun{
		{Target: "log.FuzzSnapshot", CodeHash: "0a1b2c3d", Elapsed: 90 * time.Second, Execs: 5},
		{Target: "log/recordbatch.FuzzZstd", CodeHash: "ffffffff", Elapsed: time.Minute, Execs: 7},
	}
	second := []fuzzRun{{Target: "log.FuzzSnapshot", CodeHash: "00000000", Elapsed: 10 * time.Minute, Execs: 11}}
	rows := []struct {
		kind string
		v    campaign.Result
	}{
		{"kill", campaign.Result{Summary: "70 kills log.FuzzSnapshot@0a1b2c3d 1m0s 1"}},
		{"fuzz", campaign.Result{
			Summary:    formatSummary(first),
			Violations: []string{"log.FuzzSnapshot: Failing input written to testdata/x"},
		}},
		{"fuzz", campaign.Result{Skipped: true}},
		{"fuzz", campaign.Result{Summary: formatSummary(second)}},
		{"fuzz", campaign.Result{Summary: formatSummary(second)}},
	}
	for _, row := range rows {
		if err := campaign.AppendLedger(campaign.Options{Kind: row.kind, Ledger: page, Seed: 1}, row.v); err != nil {
			t.Fatal(err)
		}
	}
	got, err := readFuzzLedger(page)
	if err != nil {
		t.Fatal(err)
	}
	want := append(append(append([]fuzzRun{}, first...), second...), second...)
	if !slices.Equal(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
	totals := fuzzTotals(got)
	wantTotals := []fuzzTotal{
		{
			target: "log.FuzzSnapshot", elapsed: 21*time.Minute + 30*time.Second, execs: 27, latest: "00000000",
			latestTime: 20 * time.Minute,
		},
		{target: "log/recordbatch.FuzzZstd", elapsed: time.Minute, execs: 7, latest: "ffffffff", latestTime: time.Minute},
	}
	if !slices.Equal(totals, wantTotals) {
		t.Errorf("got %+v\nwant %+v", totals, wantTotals)
	}
	var text strings.Builder
	if err := PrintTotals(&text, page); err != nil ||
		!strings.Contains(text.String(), "all                       22m30s") {
		t.Errorf("%v\n%s", err, text.String())
	}
}

// fakeFelix returns the path of a script that prints a version like `felix --version`.
func fakeFelix(t *testing.T) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "felix")
	if err := os.WriteFile(name, []byte("#!/bin/sh\necho felix version 0.1.0+abc1234\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return name
}
