package report

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

// Tools is the client name under which results for Apache Kafka's command-line tools are recorded.
const Tools = "java tools"

// Results holds the outcomes of a test run against one server. The Record methods are safe for concurrent use.
type Results struct {
	mu          sync.Mutex
	Peer        harness.Kind                 `json:"peer"`
	Date        string                       `json:"date"`
	Versions    map[string]string            `json:"versions"`
	Cases       map[string]map[string]bool   `json:"cases"`             // case -> client -> passed
	Limitations map[string]map[string]string `json:"lacking,omitempty"` // case -> client -> library limitation
	Matrix      map[string]map[string]int    `json:"matrix"`            // producer -> consumer -> number of codecs read intact
}

// New returns empty Results dated today.
func New(kind harness.Kind) *Results {
	return &Results{
		Peer: kind, Date: time.Now().UTC().Format(time.DateOnly), Versions: map[string]string{Tools: "kafka-tools 4.4.0"},
		Cases: map[string]map[string]bool{}, Limitations: map[string]map[string]string{}, Matrix: map[string]map[string]int{},
	}
}

// Record records an outcome. A case recorded more than once passes only if every outcome is a pass.
func (r *Results) Record(caseName, client string, passed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Cases[caseName] == nil {
		r.Cases[caseName] = map[string]bool{}
	}
	before, seen := r.Cases[caseName][client]
	r.Cases[caseName][client] = passed && (before || !seen)
}

// RecordLimitation records why a client cannot run all or part of a case.
func (r *Results) RecordLimitation(caseName, client, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Limitations[caseName] == nil {
		r.Limitations[caseName] = map[string]string{}
	}
	switch before := r.Limitations[caseName][client]; {
	case before == "":
		r.Limitations[caseName][client] = reason
	case !strings.Contains(before, reason):
		r.Limitations[caseName][client] = before + ", " + reason
	}
}

// RecordCodecRead counts one more codec for which reader consumed all of writer's records intact.
func (r *Results) RecordCodecRead(writer, reader string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Matrix[writer] == nil {
		r.Matrix[writer] = map[string]int{}
	}
	r.Matrix[writer][reader]++
}

func resultsDir() string { return filepath.Join(harness.ModuleDir(), "clients", "results") }

// Save merges r into the server's results file. Cases that did not run keep their stored outcomes.
func (r *Results) Save() error {
	stored, err := load(r.Peer)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err == nil {
		stored.merge(r)
		r = stored
	}
	b, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(resultsDir(), 0o755), os.WriteFile(filepath.Join(resultsDir(), string(r.Peer)+".json"), append(b, '\n'), 0o644))
}

// merge overwrites r with the outcomes of a later run and drops cases that no longer exist.
func (r *Results) merge(later *Results) {
	r.Date, r.Versions = later.Date, later.Versions
	for caseName, outcomes := range later.Cases {
		r.Cases[caseName] = outcomes
		delete(r.Limitations, caseName)
	}
	maps.Copy(r.Limitations, later.Limitations)
	maps.Copy(r.Matrix, later.Matrix)
	maps.DeleteFunc(r.Cases, func(caseName string, _ map[string]bool) bool { return descriptions[caseName] == "" })
	maps.DeleteFunc(r.Limitations, func(caseName string, _ map[string]string) bool { return descriptions[caseName] == "" })
}

// Load returns the stored results for Felix and Apache Kafka.
func Load() ([]*Results, error) {
	var all []*Results
	for _, kind := range []harness.Kind{harness.Felix, harness.Kafka} {
		one, err := load(kind)
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	return all, nil
}

func load(kind harness.Kind) (*Results, error) {
	b, err := os.ReadFile(filepath.Join(resultsDir(), string(kind)+".json"))
	if err != nil {
		return nil, err
	}
	one := New(kind)
	return one, json.Unmarshal(b, one)
}
