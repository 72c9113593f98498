package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// TestMain lets the test binary act as each child process: the client, the null server, the relay and a fake Felix.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && slices.Contains([]string{"load", "null", "relay"}, os.Args[1]) {
		main()
		return
	}
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		if err := serveFake(os.Args[2:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// testBench returns a bench that runs one short trial of the scenarios that match pattern, on the given servers.
func testBench(t *testing.T, pattern string, servers ...string) *bench {
	t.Helper()
	b := &bench{
		in: &server.Installation{}, patterns: []string{pattern}, servers: servers, trials: 1, quick: true,
		window: 200 * time.Millisecond,
	}
	if err := b.prepare(t.TempDir()); err != nil {
		t.Fatal(err)
	}
	return b
}

// runSelected runs the scenarios of b.
func runSelected(t *testing.T, b *bench) error {
	t.Helper()
	selected, err := selectBenchmarks(b.patterns)
	if err != nil {
		t.Fatal(err)
	}
	return b.runAll(t.Context(), selected)
}

func TestFailureKeepsOtherServersAndScenarios(t *testing.T) {
	b := testBench(t, "produce/batch-*", "felix", "null")
	b.in.FelixBinary, b.results = filepath.Join(b.work, "no-such-binary"), t.TempDir()
	if err := runSelected(t, b); err == nil || !strings.Contains(err.Error(), "produce/batch-1MB failed") {
		t.Errorf("error %v", err)
	}
	results, err := report.Load(b.results)
	if err != nil || len(results) != 2 {
		t.Fatalf("%d results, error %v", len(results), err)
	}
	for _, s := range results {
		if s.Median("null", "MB/s") <= 0 || len(s.Checks) != 0 || !strings.Contains(s.Table(), "no Felix binary") {
			t.Errorf("%s:\n%s", s.ID(), s.Table())
		}
	}
}

func TestSelectionWithoutResultsIsRejected(t *testing.T) {
	if _, err := selectBenchmarks([]string{"produce", "juggle"}); err == nil {
		t.Error("an unknown benchmark was accepted")
	}
	for _, b := range []*bench{testBench(t, "produce/juggle", "null"), testBench(t, "produce/batch-1MB", "juggler")} {
		if err := runSelected(t, b); err == nil {
			t.Errorf("%v on %v: no error", b.patterns, b.servers)
		}
	}
}
