package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// variant is a server configuration under comparison.
type variant struct {
	// name labels the results. The -servers flag selects the part before any comma.
	name string
	server.Config
	optional bool // runs only if -servers names it
	tcp      bool // native clients use TCP instead of QUIC
	durable  bool // Felix stores the native stream on disk
	pipeline bool // the Redis client combines concurrent commands
	zoned    bool // each Felix node is in its own zone, named by its ID

	autoTransport bool          // Felix's Go client chooses the transport
	backoff       time.Duration // the longest retry delay of Felix's Go client; zero for the default
}

// Felix runs without fsync beside Kafka, which by default also leaves write-back to the kernel.
var (
	kafkaVariant  = variant{name: "kafka", Config: server.Config{Kind: server.Kafka}}
	felixVariant  = variant{name: "felix", Config: server.Config{Kind: server.Felix}}
	noSyncVariant = felixVariant.withFsync("none")
	periodic      = variant{name: "felix-periodic", Config: felixVariant.Config, optional: true}
	nullVariant   = variant{name: "null", Config: server.Config{Kind: server.Null, Partitions: 4}, optional: true}
)

func (v variant) withFsync(mode string) variant {
	v.Fsync = mode
	return v
}

func (v variant) named(name string) variant {
	v.name = name
	return v
}

// trial measures one server for about the given time.
type trial func(ctx context.Context, window time.Duration) (report.Figures, error)

// setUpFunc prepares a variant for all of its trials. Its context, and anything it passes to cleanup, last until the
// end of the comparison.
type setUpFunc func(context.Context, variant) (trial, error)

// comparison describes how to measure a scenario.
type comparison struct {
	variants []variant
	setUp    setUpFunc
	// cost names the column that must be stable before the trials begin. If it is empty, there is no warm-up.
	cost string
	// family groups scenarios that run the same server code. The default is the benchmark. The first warm-up of Kafka
	// in each family lasts at least jvmWarmUp, which defaults to two minutes. Later ones last at least 30 s.
	family    string
	jvmWarmUp time.Duration
	// reuseWarmUp skips the warm-up of a server that has had one in this family.
	reuseWarmUp bool
	maxTrials   int // zero for no limit
}

// sweep marks c as a point of a chart without a target, which gets one trial and no warm-up of its own.
func (c comparison) sweep() comparison {
	c.reuseWarmUp, c.maxTrials = true, 1
	return c
}

// warmKey identifies the latest warm-up of a running server.
type warmKey struct{ server, family string }

// contender is a variant that is set up and has not failed.
type contender struct {
	variant
	run trial
}

// compare sets up and warms up each selected variant, and then runs rounds of one trial each. Every other round runs in
// reverse order. A variant that fails is dropped, and the others continue. compare does nothing if s is nil.
func (b *bench) compare(ctx context.Context, s *report.Scenario, c comparison) {
	if s == nil {
		return
	}
	b.scoped(ctx, func(ctx context.Context) {
		var all []*contender
		for _, v := range b.selectVariants(c.variants) {
			all = append(all, &contender{variant: v})
		}
		each := func(f func(*contender) error) {
			all = slices.DeleteFunc(all, func(one *contender) bool {
				err := ctx.Err()
				if err == nil {
					err = f(one)
				}
				b.fail(s, one.name, err)
				return err != nil
			})
		}
		each(func(one *contender) (err error) {
			one.run, err = c.setUp(ctx, one.variant)
			return err
		})
		each(func(one *contender) error { return b.warmUp(ctx, s, c, one) })
		before, _ := harness.ReadMachineCPU() // an error was reported when the run started
		for range min(b.trials, cmp.Or(c.maxTrials, b.trials)) {
			each(func(one *contender) error {
				syncDisks()
				f, err := one.run(ctx, b.window)
				if err == nil {
					b.record(s, one.name, f)
				}
				return err
			})
			slices.Reverse(all)
		}
		if after, err := harness.ReadMachineCPU(); err == nil && after.Total > before.Total {
			used := after.Sub(before)
			s.StealPercent = int(100 * used.Steal / used.Total)
		}
		each(func(one *contender) error { return b.profile(ctx, s, one) })
	})
	compareWithBaseline(s, c)
}

// selectVariants returns the variants that -servers enables. With -baseline, it adds a copy of each Felix variant.
func (b *bench) selectVariants(all []variant) (selected []variant) {
	for _, v := range all {
		if !b.has(v) {
			continue
		}
		selected = append(selected, v)
		if b.baseline != "" && v.Kind == server.Felix {
			v.name, v.Binary = baselineName(v.name), b.baseline
			selected = append(selected, v)
		}
	}
	return selected
}

// has reports whether -servers enables v.
func (b *bench) has(v variant) bool {
	name, _, _ := strings.Cut(v.name, ",")
	return slices.Contains(b.servers, name) || b.servers == nil && !v.optional
}

func baselineName(felix string) string { return "baseline" + strings.TrimPrefix(felix, "felix") }

// compareWithBaseline checks that the first column and the cost are within 3% of those of the -baseline binary.
func compareWithBaseline(s *report.Scenario, c comparison) {
	for _, v := range c.variants {
		for _, column := range slices.Compact([]string{s.Columns[0], c.cost}) {
			target := report.Lower(column, column, 1.03)
			if strings.HasSuffix(column, "/s") {
				target = report.Higher(column, column, 0.97)
			}
			s.Compare(v.name, baselineName(v.name), target)
		}
	}
}

// warmUp repeats short trials until the cost is stable, or until extraWindows have passed after the minimum time.
func (b *bench) warmUp(ctx context.Context, s *report.Scenario, c comparison, one *contender) error {
	const extraWindows = 6
	key := warmKey{one.name, cmp.Or(c.family, s.Benchmark)}
	w, warmed := b.warmUps[key]
	if warmed && c.reuseWarmUp {
		s.WarmUps[one.name] = w
		return nil
	}
	if c.cost == "" || b.quick {
		return nil
	}
	window, least := b.window/5, time.Duration(0)
	if one.Kind == server.Kafka {
		window, least = b.window/2, 30*time.Second // compilation changes the cost slowly
		if !warmed {
			least = cmp.Or(c.jvmWarmUp, 2*time.Minute)
		}
	}
	w = report.WarmUp{Scenario: s.ID(), Column: c.cost}
	start := time.Now()
	for extra := 0; extra < extraWindows && (time.Since(start) < least || !w.Steady()); {
		if time.Since(start) >= least {
			extra++
		}
		f, err := one.run(ctx, window)
		if err != nil {
			return fmt.Errorf("warm-up: %w", err)
		}
		w.Costs = append(w.Costs, f[c.cost])
		b.logf("%s %s warm-up: %s", s.ID(), one.name, formatFigures(s.Columns, f))
	}
	w.Seconds = time.Since(start).Round(time.Second).Seconds()
	b.warmUps[key], s.WarmUps[one.name] = w, w
	return nil
}

// profile runs an extra trial with a CPU profile, if -cpuprofile is set and the server supports it.
func (b *bench) profile(ctx context.Context, s *report.Scenario, one *contender) error {
	if b.profiles == "" || one.Kind != server.Felix && one.Kind != server.Relay {
		return nil
	}
	path := filepath.Join(b.profiles, s.FileName()+"_"+strings.NewReplacer(",", "", " ", "-").Replace(one.name)+".pprof")
	return errorOf(one.run(context.WithValue(ctx, profileKey{}, path), (profileSeconds+1)*time.Second))
}

// record adds a trial to s.
func (b *bench) record(s *report.Scenario, name string, f report.Figures) {
	s.Add(name, f)
	b.logf("%s %s: %s", s.ID(), name, formatFigures(s.Columns, f))
}

// fail marks s as failed if err is not nil.
func (b *bench) fail(s *report.Scenario, name string, err error) {
	if err != nil {
		s.Fail(name, errors.New(strings.ReplaceAll(err.Error(), b.work, "")))
		b.logf("%s %s FAILED: %v", s.ID(), name, err)
	}
}

// scoped calls f, cancels its context, and then runs the functions that f passed to cleanup, in reverse order.
func (b *bench) scoped(ctx context.Context, f func(context.Context)) {
	ctx, cancel := context.WithCancel(ctx)
	outer := len(b.cleanups)
	f(ctx)
	cancel()
	for _, undo := range slices.Backward(b.cleanups[outer:]) {
		if err := undo(); err != nil {
			b.logf("clean up: %v", err)
		}
	}
	b.cleanups = b.cleanups[:outer]
}

// cleanup schedules undo for the end of the innermost call of scoped.
func (b *bench) cleanup(undo func() error) { b.cleanups = append(b.cleanups, undo) }

// coldTrials returns a setUp function whose trials each start their own servers, in a scope of their own.
func (b *bench) coldTrials(run func(context.Context, variant) (report.Figures, error)) setUpFunc {
	return func(_ context.Context, v variant) (trial, error) {
		return func(ctx context.Context, _ time.Duration) (f report.Figures, err error) {
			b.scoped(ctx, func(ctx context.Context) { f, err = run(ctx, v) })
			return f, err
		}, nil
	}
}
