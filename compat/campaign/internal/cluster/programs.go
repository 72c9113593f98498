package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

// program is a workload of programs from Apache Kafka's system tests. Its methods must not be called concurrently.
type program interface {
	workload
	// busy reports whether work remains that a fault could disturb.
	busy() bool
}

type programKind struct {
	name string
	new  func(*execution) program
}

var programKinds = []programKind{
	{"group-classic", func(e *execution) program { return &verifiableProgram{execution: e, protocol: "classic"} }},
	{"group-consumer", func(e *execution) program { return &verifiableProgram{execution: e, protocol: "consumer"} }},
	{"share", func(e *execution) program { return &verifiableProgram{execution: e, protocol: shareProtocol} }},
	{"copier", func(e *execution) program { return &copierProgram{execution: e} }},
	{"compaction", func(e *execution) program { return &compactionProgram{execution: e} }},
	{"streams-classic", func(e *execution) program { return &smokeProgram{execution: e, protocol: "classic"} }},
	{"streams-exactly-once", func(e *execution) program { return &smokeProgram{execution: e, protocol: "streams"} }},
	{"streams-at-least-once", func(e *execution) program {
		return &smokeProgram{execution: e, protocol: "streams", atLeastOnce: true}
	}},
}

// programScenario runs one program after the other.
type programScenario struct {
	*runner
	kinds   []programKind
	results []string
}

// RunKafkaPrograms injects o.Rounds faults for each program that o.Workloads selects.
func RunKafkaPrograms(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	selected, err := regexp.Compile(o.Workloads)
	if err != nil {
		return campaign.Result{}, err
	}
	o.Nodes = 3
	s := &programScenario{runner: newRunner(o, layout{hosts: o.Nodes, initial: o.Nodes, controllers: o.Nodes})}
	for _, kind := range programKinds {
		if selected.MatchString(kind.name) {
			s.kinds = append(s.kinds, kind)
		}
	}
	if len(s.kinds) == 0 {
		return campaign.Result{}, errors.New("-workloads must match a program")
	}
	s.strictLogs = true
	return s.execute(ctx, s, nil)
}

func (s *programScenario) play(ctx context.Context) error {
	for _, kind := range s.kinds {
		if err := s.playProgram(ctx, kind); err != nil {
			return fmt.Errorf("program %s: %w", kind.name, err)
		}
	}
	return nil
}

// playProgram repeats a program that has a fixed amount of work until enough faults have disturbed it.
func (s *programScenario) playProgram(ctx context.Context, kind programKind) error {
	injector := &faultScenario{runner: s.runner, byName: map[string]int{}}
	var counts []string
	for injector.injected < s.o.Rounds {
		e := &execution{d: s.deployment, id: fmt.Sprint(kind.name, "-", len(counts)+1)}
		logf("starting %s", e.id)
		p := kind.new(e)
		s.workloads[kind.name] = p
		summary, err := s.disturb(ctx, p, injector)
		if len(p.check()) > 0 {
			err = campaign.ErrViolated
		} else if err != nil {
			err = errors.Join(err, e.checkExits())
		}
		if err := errors.Join(err, e.kill()); err != nil {
			return err
		}
		delete(s.workloads, kind.name)
		logf("%s: %s", e.id, summary)
		counts = append(counts, summary)
	}
	s.results = append(s.results, fmt.Sprintf("%s: %d faults (%s), %s",
		kind.name, injector.injected, formatCounts(injector.byName), strings.Join(counts, ", then ")))
	return nil
}

// disturb runs p once, and injects faults while it is busy.
func (s *programScenario) disturb(ctx context.Context, p program, injector *faultScenario) (string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := p.start(ctx, s.deployment); err != nil {
		return "", err
	}
	if err := s.awaitRecovery(ctx); err != nil {
		return "", err
	}
	if !p.busy() {
		return "", errors.New("it ended before the first fault")
	}
	for injector.injected < s.o.Rounds && p.busy() {
		random := rand.New(rand.NewPCG(s.o.Seed+uint64(len(s.results)), uint64(injector.injected)))
		injector.faults = programFaults(random)
		if err := injector.round(ctx, random); err != nil {
			return "", fmt.Errorf("fault %d: %w", injector.injected, err)
		}
	}
	return p.finish(ctx)
}

// programFaults returns a kill, a clean restart and one of the partitions, so that three rounds cover all three.
func programFaults(random *rand.Rand) (chosen []fault) {
	all := shuffled(random, faults)
	for _, pattern := range []string{"^kill$", "^terminate$", "^partition-"} {
		matches := func(f fault) bool { return regexp.MustCompile(pattern).MatchString(f.name) }
		chosen = append(chosen, all[slices.IndexFunc(all, matches)])
	}
	return chosen
}

func (s *programScenario) summary() string { return strings.Join(s.results, "; ") }

// execution holds the processes of one run of a program.
type execution struct {
	d          *deployment
	id         string // names its directory, topics and groups
	jvms       []*jvm
	violations campaign.Violations
}

// jvm is a Java process.
type jvm struct {
	*harness.Process
	read   int64             // bytes of output that were passed to onLine
	onLine func(line string) // called by execution.readOutput
}

func (e *execution) path(name string) string { return filepath.Join(e.d.dir, e.id, name) }

func (e *execution) brokers() string {
	var addrs []string
	for _, n := range e.d.nodes {
		addrs = append(addrs, n.ip+kafkaPort)
	}
	return strings.Join(addrs, ",")
}

// writeProperties writes a file of Java properties and returns its path.
func (e *execution) writeProperties(lines ...string) (string, error) {
	path, content := e.path("client.properties"), []byte(strings.Join(lines, "\n"))
	return path, errors.Join(os.MkdirAll(e.path(""), 0o700), os.WriteFile(path, content, 0o600))
}

// launch runs a class in or below the package org.apache.kafka.
func (e *execution) launch(name string, onLine func(string), class string, args ...string) (*jvm, error) {
	if err := os.MkdirAll(e.path("tmp"), 0o700); err != nil {
		return nil, err
	}
	jars := harness.KafkaJars()
	// The log has its own file, so that it cannot split a line of the output.
	flags := []string{
		"-Xmx256m", "-cp", jars + "/*:" + jars + "/streams-tests/*", "-Djava.io.tmpdir=" + e.path("tmp"),
		"-Dorg.slf4j.simpleLogger.logFile=" + e.path(name+".log"), "-Dorg.slf4j.simpleLogger.showDateTime=true",
		"-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS", "org.apache.kafka." + class,
	}
	argv := slices.Concat([]string{"java"}, driver.JVMFlags(), flags, args)
	p, err := harness.StartProcess(e.path(name+".out"), argv...)
	if err != nil {
		return nil, err
	}
	j := &jvm{Process: p, onLine: onLine}
	e.jvms = append(e.jvms, j)
	return j, nil
}

// readOutput passes the new lines of each process to its callback.
func (e *execution) readOutput() {
	for _, j := range e.jvms {
		if err := j.readOutput(); err != nil {
			e.violations.Failf("%v", err)
		}
	}
}

func (j *jvm) readOutput() error {
	f, err := os.Open(j.LogPath)
	if err != nil {
		return err
	}
	_, seekErr := f.Seek(j.read, io.SeekStart)
	output, err := io.ReadAll(f)
	complete := output[:bytes.LastIndexByte(output, '\n')+1]
	j.read += int64(len(complete))
	for line := range strings.Lines(string(complete)) {
		j.onLine(strings.TrimSuffix(line, "\n"))
	}
	return errors.Join(seekErr, err, f.Close())
}

func (j *jvm) exited() bool { return j.CheckAlive() != nil }

func (e *execution) check() []string {
	e.readOutput()
	return e.violations.Failures()
}

// awaitOutput reads the output until done returns true, a check fails or the timeout passes.
func (e *execution) awaitOutput(ctx context.Context, goal string, timeout time.Duration, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for len(e.check()) == 0 {
		if done() {
			return nil
		}
		if err := harness.Sleep(ctx, 100*time.Millisecond); err != nil {
			return fmt.Errorf("wait for %s: %w", goal, err)
		}
	}
	return campaign.ErrViolated
}

// checkExits returns an error with the last output of each process that has exited, to explain a stall.
func (e *execution) checkExits() (err error) {
	for _, j := range e.jvms {
		if exit := j.CheckAlive(); exit != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", j.LogPath, exit))
		}
	}
	return err
}

func (e *execution) kill() (err error) {
	for _, j := range e.jvms {
		err = errors.Join(err, j.Kill())
	}
	return err
}
