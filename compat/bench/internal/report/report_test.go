package report

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// sample returns a produce scenario in which Felix has a median of rate MB/s, and Kafka has 500.
func sample(name string, rate, clientShare float64) *Scenario {
	s := &Scenario{Benchmark: "produce", Name: name, Columns: []string{"MB/s", "core-s/GB", ClientShare}}
	s.Add("felix", Figures{"MB/s": rate, "core-s/GB": 0.5, ClientShare: clientShare})
	s.Add("felix", Figures{"MB/s": rate + 10, "core-s/GB": 0.75})
	s.Add("felix", Figures{"MB/s": rate - 10, "core-s/GB": math.NaN()})
	s.Add("kafka", Figures{"MB/s": 500, "core-s/GB": 2.5})
	s.Compare("felix", "kafka", Higher("throughput", "MB/s"), Lower("CPU", "core-s/GB"), Lower("p99", "absent"))
	return s
}

func TestOnlySuccessfulResultReplacesStoredOne(t *testing.T) {
	dir, failed := t.TempDir(), sample("x", 900, 0)
	failed.Fail("kafka", errors.New("it crashed"))
	if err := errors.Join(sample("x", 500, 0).Save(dir), sample("x", 700, 0).Save(dir), failed.Save(dir)); err != nil {
		t.Fatal(err)
	}
	results, err := Load(dir)
	if err != nil || len(results) != 1 || results[0].Median("felix", "MB/s") != 700 {
		t.Errorf("results %+v, error %v", results, err)
	}
}

func TestPatternsMatchWholeLeadingElements(t *testing.T) {
	s := &Scenario{Benchmark: "native-fanout", Name: "tcp/256B/fanout-10"}
	for pattern, want := range map[string]bool{
		"*": true, "native-*/tcp": true, "native-fanout/*/*/fanout-10": true,
		"native": false, "native-fanout/tcp/256B/fanout-1": false, "native-fanout/tcp/256B/fanout-10/x": false,
	} {
		if s.Matches(pattern) != want {
			t.Errorf("%q: match is %v", pattern, !want)
		}
	}
}

func TestDocsShowRatiosLossesAndCharts(t *testing.T) {
	root := t.TempDir()
	page := []byte("head\n" + beginMark + "\nstale\n" + endMark + "\ntail\n")
	write := func(name string) error { return os.WriteFile(filepath.Join(root, name), page, 0o600) }
	noisy := sample("batch-1MB", 400, 60)
	newer := sample("batch-64KiB", 1500, 40)
	noisy.StealPercent, noisy.Run.Commit, newer.Run.Commit = 12, "a", "b"
	err := errors.Join(os.MkdirAll(filepath.Join(root, "docs/benchmarks"), 0o700), write("docs/benchmarks.md"),
		os.MkdirAll(filepath.Join(root, "compat/bench"), 0o700), write("compat/bench/RESULTS.md"),
		Results{noisy, newer}.UpdateDocs(root))
	if err != nil {
		t.Fatal(err)
	}
	for name, wants := range map[string][]string{
		"docs/benchmarks.md": {
			"head\n", "\ntail\n", "† ‡ (commit b) | Kafka | throughput 0.80–3.00, CPU 0.25 |", "from commit a,",
			"#producebatch-1mb): throughput is 0.80 times that of Kafka.", "(benchmarks/cpu-per-gb.svg)",
		},
		"compat/bench/RESULTS.md":        {"| felix † | 3 | 400 (390–410) |", "| felix | 3 | 1500 (1490–1510) |"},
		"docs/benchmarks/cpu-per-gb.svg": {"produce, 64 KiB"},
	} {
		b, err := os.ReadFile(filepath.Join(root, name))
		for _, want := range wants {
			if got := string(b); err != nil || !strings.Contains(got, want) || strings.Contains(got, "stale") {
				t.Errorf("%s does not have %q, or has old text (error %v):\n%s", name, want, err, got)
			}
		}
	}
}
