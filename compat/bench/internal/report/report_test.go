package report

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// sample returns a run with three produce trials whose median is rate MB/s.
func sample(quick bool, at time.Time, rate float64) *Run {
	s := &Scenario{Benchmark: "produce", Name: "1KiB/none", Workload: "produce", Columns: []string{"MB/s", "core-s/GB"}}
	s.Add("felix", Figures{"MB/s": rate, "core-s/GB": 0.5})
	s.Add("felix", Figures{"MB/s": rate + 10, "core-s/GB": 0.6})
	s.Add("felix", Figures{"MB/s": rate - 10})
	s.AtLeast("rate relative to Kafka", 2, 3).Alternative = true
	s.AtLeast("rate over the ceiling", 0.7, 0.6).Alternative = true
	s.AtMost("core-s/GB", 0.55, 0.65)
	return &Run{Started: at, Quick: quick, Scenarios: []*Scenario{s}}
}

func TestMedianAndPassed(t *testing.T) {
	s := sample(false, time.Now(), 900).Scenarios[0]
	if got := s.Median("felix", "MB/s"); got != 900 {
		t.Errorf("median %v", got)
	}
	if got := s.Median("felix", "core-s/GB"); got != 0.55 {
		t.Errorf("median of two %v", got)
	}
	if ok, evaluated := s.Passed(true); !ok || !evaluated {
		t.Errorf("passed %v, evaluated %v: one alternative is enough", ok, evaluated)
	}
	s.AtMost("p50", 1, 0.2).Quiet = true
	if ok, _ := s.Passed(false); !ok {
		t.Error("a check for a quiet machine counted on a busy one")
	}
	if ok, _ := s.Passed(true); ok {
		t.Error("a failed check passed")
	}
}

func TestDocsUseNewestFullRun(t *testing.T) {
	dir := t.TempDir()
	day := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	for _, r := range []*Run{
		sample(false, day, 500), sample(false, day.Add(time.Hour), 700),
		sample(true, day.Add(2*time.Hour), 900),
	} {
		if _, err := r.Save(dir); err != nil {
			t.Fatal(err)
		}
	}
	runs, err := Load(dir)
	if err != nil || len(runs) != 3 {
		t.Fatalf("%d runs, error %v", len(runs), err)
	}
	doc := filepath.Join(dir, "doc.md")
	if err := os.WriteFile(doc, []byte("head\n"+beginMark+"\nold\n"+endMark+"\ntail\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := UpdateDocs(doc, runs); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(doc)
	if err != nil {
		t.Fatal(err)
	}
	got := string(b)
	for _, want := range []string{"head\n", "\ntail\n", "700 (690–710)", "an alternative target was met"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing from\n%s", want, got)
		}
	}
	if strings.Contains(got, "old") || strings.Contains(got, "900") {
		t.Errorf("old text or a quick figure is left in\n%s", got)
	}
}

func TestTablesAreSortedByBenchmark(t *testing.T) {
	r := &Run{Started: time.Now()}
	for _, name := range []string{"native-ingest", "groups", "sync-produce", "native-idle", "sustained"} {
		r.Scenarios = append(r.Scenarios, &Scenario{Benchmark: name, Name: "x"})
	}
	got := string(Tables([]*Run{r}))
	at := -1
	for _, name := range []string{"groups", "native-idle", "native-ingest", "sustained", "sync-produce"} {
		i := strings.Index(got, "### "+name+"\n")
		if i <= at {
			t.Errorf("%s is out of order in\n%s", name, got)
		}
		at = i
	}
}

func TestTablesOmitComparisonsWithColdKafka(t *testing.T) {
	for _, tt := range []struct {
		benchmark, server string
		want              bool
	}{
		{"produce", "kafka", false},
		{"produce", "producer-perf-test on kafka", false},
		{"partitions", "kafka, 1000 partitions", false},
		{"future-benchmark", "kafka", false},
		{"produce", "null", true},
		{"startup", "kafka", true},
	} {
		r := sample(false, time.Now(), 900)
		s := r.Scenarios[0]
		s.Benchmark = tt.benchmark
		s.Add(tt.server, Figures{"MB/s": 300})
		if got := strings.Contains(string(Tables([]*Run{r})), s.Name); got != tt.want {
			t.Errorf("%s with %s: published = %v, want %v", tt.benchmark, tt.server, got, tt.want)
		}
	}
}
