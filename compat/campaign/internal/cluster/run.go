package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

// runner holds the state of one run.
type runner struct {
	*deployment
	workloads map[string]workload
	summaries []string
	pauses    pauseLog
	// strictLogs makes an error in a node's log a failure.
	strictLogs bool
}

// scenario is the part of a run that disturbs the cluster.
type scenario interface {
	// play starts and ends with a healthy cluster under load.
	play(ctx context.Context) error
	summary() string
}

func newRunner(o campaign.Options, l layout) *runner {
	d := &deployment{o: o, layout: l, binary: campaign.FelixBinary(), ctl: campaign.FelixBinary() + "ctl"}
	return &runner{deployment: d, workloads: map[string]workload{}}
}

// faultScenario injects faults into a cluster whose replica sets do not change.
type faultScenario struct {
	*runner
	faults []fault
	deck   []fault // faults are drawn without replacement, so that a short run covers every kind

	injected              int
	byName                map[string]int
	failovers, recoveries []time.Duration
}

// Run injects o.Rounds faults.
func Run(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	if o.Nodes != 3 && o.Nodes != 5 {
		return campaign.Result{}, errors.New("-nodes must be 3 or 5")
	}
	r := &faultScenario{
		runner: newRunner(o, layout{hosts: o.Nodes, initial: o.Nodes, controllers: o.Nodes}), byName: map[string]int{},
	}
	if o.Only == longJobsCase {
		r.faults = slices.DeleteFunc(slices.Clone(faults), func(f fault) bool {
			return !slices.Contains([]string{"kill", "kill-all", "terminate"}, f.name)
		})
		return r.execute(ctx, r, map[string]workload{longJobsCase: newLongJobWorkload()})
	}
	if o.Only == rebootBesideWithdrawn.name {
		r.faults = []fault{rebootBesideWithdrawn}
		workloads := newWorkloads(o.Nodes)
		maps.DeleteFunc(workloads, func(name string, _ workload) bool {
			return !slices.Contains([]string{"quorum", "cache", "offsets", "queue", "transfer"}, name)
		})
		return r.execute(ctx, r, workloads)
	}
	o = clusterThirds.choose(o)
	r.o = o
	tiered, err := regexp.MatchString(o.Workloads, tieredStream)
	if err != nil {
		return campaign.Result{}, err
	}
	if tiered {
		r.store = &objectStore{}
	}
	// Only the source can be built with an adjustable clock.
	prebuilt := os.Getenv("FELIX_BIN") != ""
	stepsClock := func(f fault) bool { return strings.HasPrefix(f.name, clockPrefix) }
	for _, f := range dealFaults(o.Seed) {
		selects := func(part string) bool { return strings.Contains(f.name, part) }
		switch {
		case !slices.ContainsFunc(strings.Split(o.Only, ","), selects):
		case f.fsyncModes != nil && !slices.Contains(f.fsyncModes, o.FsyncMode()):
		case prebuilt && stepsClock(f):
		case f.scope == noNode && !tiered:
		default:
			r.faults = append(r.faults, f)
		}
	}
	if len(r.faults) == 0 {
		return campaign.Result{}, errors.New("-only must match a fault that can run with these workloads and this fsync mode")
	}
	r.useDeck(r.faults)
	if slices.ContainsFunc(r.faults, stepsClock) {
		if r.binary, err = buildWithAdjustableClock(ctx, o.Out); err != nil {
			return campaign.Result{}, err
		}
	}
	return r.execute(ctx, r, withIDsAndSchedules(newWorkloads(o.Nodes)))
}

// dealFaults returns all faults in the order of a run's first deck. The seeds 3k, 3k+1 and 3k+2 start at different
// thirds of the same order, so three short runs with those seeds do not repeat each other's faults.
func dealFaults(seed uint64) []fault {
	deck := shuffled(rand.New(rand.NewPCG(seed/3, 0)), faults)
	start := int(seed%3) * len(deck) / 3
	return slices.Concat(deck[start:], deck[:start])
}

// execute plays s under the given load. It first replaces the process with a copy that runs in private namespaces.
func (r *runner) execute(ctx context.Context, s scenario, all map[string]workload) (campaign.Result, error) {
	if err := netns.Isolate(); err != nil {
		return campaign.Result{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go r.pauses.pressure.watch(ctx)
	err := r.run(ctx, s, all)
	if r.strictLogs {
		err = errors.Join(err, r.checkLogs())
	}
	summary := strings.Join(slices.Concat([]string{s.summary()}, r.pauses.summary(), r.summaries), "; ")
	result := campaign.Result{Summary: summary, Violations: r.violations()}
	if ctx.Err() == nil && (err != nil || len(result.Violations) > 0) {
		if errors.Is(err, campaign.ErrViolated) && !r.strictLogs {
			err = nil
		}
		return result, errors.Join(err, r.saveEvidence(ctx), r.close(), r.pauses.save(r.dir))
	}
	if r.pauses.longest.length > longPause {
		logf("a pause took more than %v, so the logs stay in %s", longPause, r.dir)
		return result, errors.Join(r.close(), r.pauses.save(r.dir), removeAllButLogs(r.dir))
	}
	return result, errors.Join(r.close(), os.RemoveAll(r.dir))
}

func (r *runner) run(ctx context.Context, s scenario, all map[string]workload) error {
	selected, err := regexp.Compile(r.o.Workloads)
	if err != nil {
		return err
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return !selected.MatchString(name) })
	if len(names) < len(all) {
		list := fmt.Sprintf("%d of %d workloads (%s)", len(names), len(all), strings.Join(names, ", "))
		logf("%s", list)
		r.summaries = append(r.summaries, list)
	}
	if err := r.open(ctx); err != nil {
		return err
	}
	for _, name := range names {
		if err := all[name].start(ctx, r.deployment); err != nil {
			return fmt.Errorf("start workload %s: %w", name, err)
		}
		r.workloads[name] = all[name]
	}
	if err := r.awaitRecovery(ctx); err != nil {
		return err
	}
	if err := s.play(ctx); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(r.workloads)) {
		if err := r.finishWorkload(ctx, name); err != nil {
			return err
		}
	}
	return errors.Join(r.replicas.awaitConvergence(ctx), r.checkAlive())
}

// finishWorkload stops a workload, runs its final checks and records its summary.
func (r *runner) finishWorkload(ctx context.Context, name string) error {
	summary, err := r.workloads[name].finish(ctx)
	if err != nil {
		return fmt.Errorf("workload %s: %w", name, err)
	}
	r.summaries = append(r.summaries, name+": "+summary)
	return nil
}

// playRound calls round, through the run's roundWorkload if it has one.
func (r *runner) playRound(ctx context.Context, round func() error) error {
	for _, w := range r.workloads {
		if w, ok := w.(roundWorkload); ok {
			return w.surround(ctx, round)
		}
	}
	return round()
}

func (r *faultScenario) play(ctx context.Context) error {
	for r.injected < r.o.Rounds {
		random := rand.New(rand.NewPCG(r.o.Seed, uint64(r.injected)))
		if err := r.playRound(ctx, func() error { return r.round(ctx, random) }); err != nil {
			return fmt.Errorf("fault %d: %w", r.injected, err)
		}
	}
	return nil
}

// useDeck makes deck the next faults to draw. Later decks omit the slow faults.
func (r *faultScenario) useDeck(deck []fault) {
	r.deck = deck
	if quick := slices.DeleteFunc(slices.Clone(r.faults), func(f fault) bool { return f.slow }); len(quick) > 0 {
		r.faults = quick
	}
}

// draw returns the faults of one round. On five nodes, half of the rounds add a second fault that destroys no data.
func (r *faultScenario) draw(random *rand.Rand) []fault {
	if len(r.deck) == 0 {
		r.useDeck(shuffled(random, r.faults))
	}
	first := r.deck[0]
	r.deck = r.deck[1:]
	if len(r.nodes) == 5 && first.scope == oneNode && first.during == nil && random.IntN(2) == 0 {
		for _, second := range shuffled(random, r.faults) {
			if second.scope == oneNode && second.damage == nil && second.during == nil {
				return []fault{first, second}
			}
		}
	}
	return []fault{first}
}

func shuffled[T any](random *rand.Rand, s []T) []T {
	s = slices.Clone(s)
	random.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
	return s
}

// drawStoreFault returns a fault of the object store for a third of the rounds, to overlap with first.
func (r *faultScenario) drawStoreFault(random *rand.Rand, first fault) []fault {
	candidates := slices.DeleteFunc(shuffled(random, r.faults), func(f fault) bool { return f.scope != noNode })
	if len(candidates) == 0 || first.scope == noNode || random.IntN(3) != 0 {
		return nil
	}
	return candidates[:1]
}

// round injects up to three faults, ends them and waits for the cluster to recover.
func (r *faultScenario) round(ctx context.Context, random *rand.Rand) error {
	drawn, nodes := r.draw(random), shuffled(random, r.nodes)
	// A brief fault ends while the failover may still be in progress. The others outlast the lease.
	first := drawn[0]
	brief := random.IntN(4) == 0
	switch {
	case first.scope == allNodes:
		brief = true
	case first.during != nil:
		brief = false
	case first.damage != nil:
		// A node that returns before the failover may still be the leader, without its records.
		brief = random.IntN(2) == 0
	}
	targetOf := func(i int) target {
		return target{r.deployment, nodes[i], slices.Concat(nodes[:i], nodes[i+1:]), random}
	}
	duration := time.Duration(random.Int64N(int64(nodeExpiry / 2)))
	if !brief {
		duration += nodeExpiry
	}
	var heals []func() error
	var unavailable []*node
	for i, f := range slices.Concat(drawn, r.drawStoreFault(random, first)) {
		heal, err := r.inject(ctx, f, targetOf(i))
		if err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
		if heal != nil {
			heals = append(heals, heal)
		}
		if f.scope == oneNode {
			unavailable = append(unavailable, nodes[i])
		}
	}
	injected := time.Now()
	if first.during != nil {
		if err := first.during(ctx, targetOf(0)); err != nil {
			return fmt.Errorf("%s: %w", first.name, err)
		}
	}
	if !brief {
		probed := time.Now()
		if err := r.probe(ctx, unavailable); err != nil {
			return errors.Join(r.checkAlive(), err)
		}
		r.failovers = append(r.failovers, time.Since(probed))
		r.pauses.record("writes during "+first.name, time.Now(), time.Since(probed))
	}
	err := harness.Sleep(ctx, duration-time.Since(injected))
	if !brief {
		online := func(ctx context.Context) error { return r.checkOnline(ctx, nodes[len(nodes)-1], len(drawn)) }
		if err := await(ctx, "shards to be online during the fault", online); err != nil {
			return errors.Join(r.checkAlive(), err)
		}
	}
	for _, heal := range heals {
		err = errors.Join(err, heal())
	}
	if err := errors.Join(err, r.startStopped()); err != nil {
		return err
	}
	healed := time.Now()
	if err := r.awaitRecovery(ctx); err != nil {
		return err
	}
	r.recoveries = append(r.recoveries, time.Since(healed))
	logf("  recovered %d ms after the fault ended, %s", time.Since(healed).Milliseconds(),
		r.pauses.pressure.describe(healed, time.Now()))
	if first.after != nil {
		return first.after(ctx, targetOf(0))
	}
	return nil
}

// inject starts a fault. It never destroys a shard's only complete copy, which Leader consistency does not survive.
func (r *faultScenario) inject(ctx context.Context, f fault, t target) (heal func() error, err error) {
	redundant := func(ctx context.Context) error { return r.checkRedundant(ctx, t.others[0], t.victim) }
	if f.before != nil {
		if err := f.before(ctx, t); err != nil {
			return nil, err
		}
	}
	if f.damage != nil {
		r.idleLeaderStreams.Store(true)
		defer r.idleLeaderStreams.Store(false)
		if err := errors.Join(r.replicas.awaitConvergence(ctx), await(ctx, "promotable followers", redundant)); err != nil {
			return nil, err
		}
	}
	r.injected++
	victim := t.victim.name
	if f.scope == noNode {
		victim = "for all nodes"
	}
	logf("fault %d/%d: %s %s", r.injected, r.o.Rounds, f.name, victim)
	if heal, err = f.inject(t); err == nil && f.damage != nil {
		if reason := redundant(ctx); reason != nil {
			logf("  keeping the data: %v", reason)
			f.name = "restart"
		} else {
			err = f.damage(t)
		}
	}
	r.byName[f.name]++
	return heal, err
}

// awaitRecovery waits until the cluster is healthy and every client has made progress.
func (r *runner) awaitRecovery(ctx context.Context) error {
	before := r.progress()
	return await(ctx, "recovery", func(ctx context.Context) error {
		if err := r.checkAlive(); err != nil {
			return permanentError{err}
		}
		if len(r.violations()) > 0 {
			return permanentError{campaign.ErrViolated}
		}
		stalled := r.progress()
		// The first increment may be a response that was sent before the fault ended.
		maps.DeleteFunc(stalled, func(name string, n int64) bool { return n > before[name]+1 })
		if len(stalled) > 0 {
			return fmt.Errorf("no progress: %q", slices.Sorted(maps.Keys(stalled)))
		}
		return r.checkHealthy(ctx)
	})
}

func (r *runner) progress() map[string]int64 {
	all := map[string]int64{}
	for name, w := range r.workloads {
		for counter, n := range w.progress() {
			all[name+": "+counter] = n
		}
	}
	return all
}

func (r *runner) violations() (all []string) {
	for name, w := range r.workloads {
		for _, v := range w.check() {
			all = append(all, name+": "+v)
		}
	}
	return all
}

// formatCounts returns a list such as "2 kill, 1 pause".
func formatCounts[N int | int64](counts map[string]N) string {
	var items []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		items = append(items, fmt.Sprint(counts[name], " ", name))
	}
	return strings.Join(items, ", ")
}

func (r *faultScenario) summary() string {
	times := func(name string, d []time.Duration) string {
		return fmt.Sprintf("%s median %d ms, worst %d ms", name, campaign.Median(d).Milliseconds(),
			slices.Max(append(d, 0)).Milliseconds())
	}
	return strings.Join([]string{
		fmt.Sprintf("%d nodes, %d faults (%s)", r.o.Nodes, r.injected, formatCounts(r.byName)),
		times("failover", r.failovers), times("recovery", r.recoveries),
	}, "; ")
}
