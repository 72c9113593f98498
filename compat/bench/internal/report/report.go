// Package report stores benchmark results as JSON and renders the tables of docs/benchmarks.md.
package report

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Figures holds the measurements of one trial, by column name.
type Figures map[string]float64

// Check compares a measurement with its target.
type Check struct {
	Name  string  `json:"name"`
	Got   float64 `json:"got"`
	Want  float64 `json:"want"`
	Upper bool    `json:"upper"` // Want is a maximum rather than a minimum
	OK    bool    `json:"ok"`
	// Alternative marks checks of which only one per scenario has to pass.
	Alternative bool `json:"alternative,omitempty"`
	// Quiet marks a check that applies only on an otherwise idle machine.
	Quiet bool `json:"quiet,omitempty"`
}

// Scenario holds the results of one workload on each server.
type Scenario struct {
	Benchmark string               `json:"benchmark"`
	Name      string               `json:"name"`
	Workload  string               `json:"workload"`
	Columns   []string             `json:"columns"` // in the order of the table
	Trials    map[string][]Figures `json:"trials"`  // by server, in the order run
	Checks    []Check              `json:"checks,omitempty"`
	Notes     []string             `json:"notes,omitempty"`
	// Warm reports that long-lived servers were warmed up until their CPU time per operation was stable.
	Warm bool `json:"warm,omitempty"`
}

// Add appends a trial for a server, rounding the figures to five significant digits.
func (s *Scenario) Add(server string, f Figures) {
	if s.Trials == nil {
		s.Trials = map[string][]Figures{}
	}
	for k, v := range f {
		if rounded, err := strconv.ParseFloat(strconv.FormatFloat(v, 'g', 5, 64), 64); err == nil {
			f[k] = rounded
		}
	}
	s.Trials[server] = append(s.Trials[server], f)
}

// coldStartBenchmarks lists the benchmarks that are meant to measure a newly started process.
var coldStartBenchmarks = []string{"startup", "offset-recovery", "footprint"}

// NeedsWarmJVM reports whether s includes Kafka results that depend on JIT warm-up. Such a scenario must not be
// published: trials warm up for seconds, the JVM needs a minute or more, and the comparison would favour Felix.
func (s *Scenario) NeedsWarmJVM() bool {
	for server := range s.Trials {
		if strings.Contains(server, "kafka") {
			return !s.Warm && !slices.Contains(coldStartBenchmarks, s.Benchmark)
		}
	}
	return false
}

// Has reports whether any trial of the server has a value for column.
func (s *Scenario) Has(server, column string) bool {
	return slices.ContainsFunc(s.Trials[server], func(f Figures) bool { _, ok := f[column]; return ok })
}

// Median returns the median of a column over a server's trials; 0 if there is none.
func (s *Scenario) Median(server, column string) float64 {
	v := s.values(server, column)
	if len(v) == 0 {
		return 0
	}
	if len(v)%2 == 1 {
		return v[len(v)/2]
	}
	return (v[len(v)/2-1] + v[len(v)/2]) / 2
}

// Spread returns the smallest and the largest value of a column.
func (s *Scenario) Spread(server, column string) (low, high float64) {
	v := s.values(server, column)
	if len(v) == 0 {
		return 0, 0
	}
	return v[0], v[len(v)-1]
}

func (s *Scenario) values(server, column string) []float64 {
	var v []float64
	for _, f := range s.Trials[server] {
		if x, ok := f[column]; ok {
			v = append(v, x)
		}
	}
	slices.Sort(v)
	return v
}

// AtMost adds a check with an upper bound.
func (s *Scenario) AtMost(name string, got, want float64) *Check {
	return s.check(Check{Name: name, Got: got, Want: want, Upper: true, OK: got <= want})
}

// AtLeast adds a check with a lower bound.
func (s *Scenario) AtLeast(name string, got, want float64) *Check {
	return s.check(Check{Name: name, Got: got, Want: want, OK: got >= want})
}

func (s *Scenario) check(c Check) *Check {
	s.Checks = append(s.Checks, c)
	return &s.Checks[len(s.Checks)-1]
}

// Passed reports whether all required checks and at least one of any alternatives passed. Quiet checks are skipped
// unless quiet is set. evaluated is false if no check applied.
func (s *Scenario) Passed(quiet bool) (passed, evaluated bool) {
	passed = true
	alternatives, oneOf := 0, false
	for _, c := range s.Checks {
		switch {
		case c.Quiet && !quiet:
			continue
		case c.Alternative:
			alternatives++
			oneOf = oneOf || c.OK
		default:
			passed = passed && c.OK
		}
		evaluated = true
	}
	return passed && (alternatives == 0 || oneOf), evaluated
}

// Idle is the machine's CPU utilization just before a run.
type Idle struct {
	Seconds   float64 `json:"seconds"`
	BusyShare float64 `json:"busy_share"`  // fraction of all cores
	Steal     float64 `json:"steal_share"` // fraction taken by the hypervisor
	Quiet     bool    `json:"quiet"`
}

// Run is one invocation of the benchmarks.
type Run struct {
	Started   time.Time   `json:"started"`
	Commit    string      `json:"commit"`
	Machine   string      `json:"machine"`
	Quick     bool        `json:"quick"`
	Trials    int         `json:"trials"`
	Before    Idle        `json:"idle_before"`
	Scenarios []*Scenario `json:"scenarios"`
}

// Save writes the run to a timestamped JSON file in dir and returns its path.
func (r *Run) Save(dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	b, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, r.Started.UTC().Format("20060102T150405Z")+".json")
	return path, os.WriteFile(path, append(b, '\n'), 0o644)
}

// Load reads all runs below dir, oldest first.
func Load(dir string) ([]*Run, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.json"))
	if err != nil {
		return nil, err
	}
	slices.Sort(paths) // the names are timestamps
	runs := make([]*Run, 0, len(paths))
	for _, p := range paths {
		b, err := os.ReadFile(p)
		if err != nil {
			return nil, err
		}
		r := &Run{}
		if err := json.Unmarshal(b, r); err != nil {
			return nil, fmt.Errorf("%s: %w", p, err)
		}
		runs = append(runs, r)
	}
	return runs, nil
}
