package main

import (
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

// TestMain lets the test binary act as each child process: the client and a fake Felix.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "load" {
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
	b := testBench(t, "produce/batch-*", "felix")
	b.baseline, b.in.TLS = b.in.Self, ""
	b.in.FelixBinary, b.results = filepath.Join(b.work, "no-such-binary"), t.TempDir()
	if err := runSelected(t, b); err == nil || !strings.Contains(err.Error(), "produce/batch-1MB failed") {
		t.Errorf("error %v", err)
	}
	results, err := report.Load(b.results)
	if err != nil || len(results) != 2 {
		t.Fatalf("%d results, error %v", len(results), err)
	}
	for _, s := range results {
		if s.Median("baseline", "MB/s") <= 0 || len(s.Ratios) != 0 || !strings.Contains(s.Table(), "no Felix binary") {
			t.Errorf("%s:\n%s", s.ID(), s.Table())
		}
	}
}

func TestSelectionWithoutResultsIsRejected(t *testing.T) {
	if _, err := selectBenchmarks([]string{"produce", "juggle"}); err == nil {
		t.Error("an unknown benchmark was accepted")
	}
	for _, b := range []*bench{testBench(t, "produce/juggle", "felix"), testBench(t, "produce/batch-1MB", "juggler")} {
		if err := runSelected(t, b); err == nil {
			t.Errorf("%v on %v: no error", b.patterns, b.servers)
		}
	}
}

func TestOptionalBenchmarkRunsOnlyWhenNamed(t *testing.T) {
	for pattern, want := range map[string]bool{"*": false, "s*": false, "storage": true, "storage/restart-*": true} {
		selected, err := selectBenchmarks([]string{pattern})
		got := slices.ContainsFunc(selected, func(r benchmark) bool { return r.name == "storage" })
		if err != nil || got != want {
			t.Errorf("%s: selected %v, error %v", pattern, got, err)
		}
	}
}

// serveFake imitates `felix serve` with a kfake cluster.
func serveFake(args []string) error {
	fs := flag.NewFlagSet("serve", flag.ContinueOnError)
	fs.String("data-dir", "", "")
	listen := fs.String("kafka-listen", "", "")
	ready := fs.String("ready-file", "", "")
	fs.String("metrics-listen", "", "")
	fs.String("native-listen", "", "")
	fs.String("api-listen", "", "")
	if err := fs.Parse(args); err != nil {
		return err
	}
	_, text, err := net.SplitHostPort(*listen)
	if err != nil {
		return err
	}
	port, err := strconv.Atoi(text)
	if err != nil {
		return err
	}
	c, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(port))
	if err != nil {
		return err
	}
	defer c.Close()
	if err := os.WriteFile(*ready, []byte(`{"metrics": ""}`), 0o600); err != nil {
		return err
	}
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	<-stop
	return nil
}
