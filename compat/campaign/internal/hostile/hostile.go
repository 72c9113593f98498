package hostile

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

const (
	producerTopic  = "campaign.steady"
	trafficTopic   = "campaign.crowd"
	compactedTopic = "campaign.opened"
	// memoryBudgetBytes is low enough for the memory check to be meaningful.
	memoryBudgetBytes = 128 << 20
	// recordBytes is the size of the healthy producer's records.
	recordBytes = 200
	// warmUp is how long background traffic runs before measurement starts.
	warmUp = time.Second
)

// runner holds the state of one run of the campaign.
type runner struct {
	o        campaign.Options
	dir      string
	felix    harness.Server
	producer *healthyProducer
	check    *campaign.Checker
	result   measurements
}

// Run measures a producer's latency with no, valid and hostile background traffic, o.Rounds times each.
func Run(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	h := &runner{o: o, dir: filepath.Join(o.Out, fmt.Sprintf("hostile-%d", o.Seed)), check: campaign.NewChecker()}
	h.result.budget = memoryBudgetBytes
	if o.Only != "" && !slices.Contains(frameKinds, o.Only) {
		return campaign.Result{}, fmt.Errorf("-only %q: want one of %v", o.Only, frameKinds)
	}
	err := h.prepare(ctx)
	if err == nil {
		err = h.rounds(ctx)
	}
	if err == nil {
		err = h.checkLog(ctx)
	}
	if h.felix != nil {
		err = errors.Join(err, h.felix.Stop())
	}
	counts := h.result.String()
	if o.Only != "" {
		counts = "only frames of kind " + o.Only + ": " + counts
	}
	v := campaign.Result{Summary: counts, Violations: h.check.Failures()}
	if err == nil {
		v.Violations = append(v.Violations, h.result.problems()...)
		h.print()
	}
	if ctx.Err() == nil && err == nil && len(v.Violations) == 0 {
		return v, os.RemoveAll(h.dir)
	}
	fmt.Println("data directory and log are kept in", h.dir)
	return v, err
}

func (h *runner) prepare(ctx context.Context) error {
	if err := os.RemoveAll(h.dir); err != nil {
		return err
	}
	if err := os.MkdirAll(h.dir, 0o755); err != nil {
		return err
	}
	env := []string{
		fmt.Sprintf("FELIX_MEMORY_BUDGET_BYTES=%d", int64(memoryBudgetBytes)),
		"FELIX_KAFKA_AUTO_CREATE_TOPICS=false", // a corrupted name must not create a topic
	}
	if h.o.Fsync != "" {
		env = append(env, "FELIX_DURABLE_FSYNC_MODE="+h.o.Fsync)
	}
	var err error
	if h.felix, err = harness.NewFelix(harness.Options{Dir: h.dir, FelixEnv: env}); err != nil {
		return err
	}
	if err := h.felix.Start(ctx); err != nil {
		return err
	}
	addr := h.felix.Addr()
	if err := errors.Join(campaign.CreateTopic(ctx, addr, producerTopic, 1),
		campaign.CreateTopic(ctx, addr, trafficTopic, 2), campaign.CreateCompactedTopic(ctx, addr, compactedTopic,
			2)); err != nil {
		return err
	}
	fmt.Printf("healthy producer: %d records/s of %d bytes; %d connections at %g actions/s; phases of %v; seed %d\n",
		h.o.SteadyRate, recordBytes, trafficConns, h.o.TrafficRate, h.o.Phase, h.o.Seed)
	h.producer, err = startProducer(addr, producerTopic, h.o.SteadyRate, recordBytes, h.check)
	return err
}

// rounds runs all rounds. Each measures every kind of background traffic once, in random order.
func (h *runner) rounds(ctx context.Context) error {
	for round := range h.o.Rounds {
		random := rand.New(rand.NewPCG(h.o.Seed, uint64(round)))
		// Shuffle the phases so that drift in machine load affects all kinds equally.
		for _, i := range random.Perm(len(phaseKinds)) {
			p, err := h.phase(ctx, phaseKinds[i], random.Uint64())
			if err != nil {
				return fmt.Errorf("round %d, %s: %w", round+1, phaseKinds[i], err)
			}
			h.result.phases = append(h.result.phases, p)
			fmt.Printf("round %d/%d %-7s: %d records, p50 %s p99 %s max %s ms; server %.2f cores, peak memory %d MiB; "+
				"%d actions, %d closed, %d responses\n",
				round+1, h.o.Rounds, p.kind, p.records, ms(p.p50), ms(p.p99), ms(p.max),
				p.cpu.Seconds()/h.o.Phase.Seconds(), p.peak>>20,
				p.traffic.total(), p.traffic.Closed, p.traffic.Responses)
		}
	}
	return nil
}

// phase measures the producer with one kind of background traffic.
func (h *runner) phase(ctx context.Context, kind phaseKind, seed uint64) (phase, error) {
	p := phase{kind: kind}
	pid := h.felix.PID()
	if err := harness.ResetPeakRSS(pid); err != nil {
		return p, err
	}
	var c *trafficProcess
	var err error
	began := time.Now()
	if kind != phaseAlone {
		c, err = startTraffic(ctx,
			TrafficOptions{
				Kind: kind, Addr: h.felix.Addr(), Topic: trafficTopic, CompactedTopic: compactedTopic,
				Only: h.o.Only, Size: trafficConns, Rate: h.o.TrafficRate, Seed: seed,
			})
		if err != nil {
			return p, err
		}
		began = time.Now()
	}
	err = h.measure(ctx, pid, &p)
	if c != nil {
		p.wantActions = int64(time.Since(began).Seconds() * h.o.TrafficRate * trafficConns)
		report, stopErr := c.stop()
		p.traffic, err = report, errors.Join(err, stopErr)
	}
	if err != nil {
		return p, err
	}
	memory, err := harness.ReadMemory(pid)
	p.peak = memory.PeakRSS
	return p, err
}

// measure records producer latency and server CPU time in p, after a warm-up.
func (h *runner) measure(ctx context.Context, pid int, p *phase) error {
	if err := harness.Sleep(ctx, warmUp); err != nil {
		return err
	}
	before, err := harness.CPUTime(pid)
	if err != nil {
		return err
	}
	from := time.Now()
	if err := harness.Sleep(ctx, h.o.Phase); err != nil {
		return err
	}
	to := time.Now()
	after, err := harness.CPUTime(pid)
	if err != nil {
		return err
	}
	p.cpu = after - before
	latencies, err := h.producer.latencies(ctx, from, to)
	if err != nil {
		return err
	}
	p.records = len(latencies)
	p.p50, p.p99, p.max = quantile(latencies, 0.5), quantile(latencies, 0.99), quantile(latencies, 1)
	return nil
}

// checkLog stops the producer and verifies that all its records were acknowledged and stored once, in order.
func (h *runner) checkLog(ctx context.Context) error {
	sent, err := h.producer.stop(ctx)
	if err != nil {
		return err
	}
	for _, failure := range h.producer.failures() {
		h.check.Failf("%s", failure)
	}
	if err := campaign.CheckNewRecords(ctx, h.felix.Addr(), producerTopic, h.check); err != nil {
		return err
	}
	h.check.CheckComplete(producerName, []int64{sent})
	fmt.Printf("%d records of the healthy producer, all acknowledged and in the log\n", sent)
	return nil
}

// print prints the median latencies and the counts of hostile actions.
func (h *runner) print() {
	fmt.Printf("\n%-8s %9s %9s %9s   (medians of %d rounds, ms)\n", "phase", "p50", "p99", "max",
		h.result.count(phaseHostile))
	for _, kind := range phaseKinds {
		over := func(of func(phase) time.Duration) string { return ms(h.result.medianOf(kind, of)) }
		fmt.Printf("%-8s %9s %9s %9s\n", kind, over(func(p phase) time.Duration { return p.p50 }),
			over(func(p phase) time.Duration { return p.p99 }), over(func(p phase) time.Duration { return p.max }))
	}
	fmt.Printf("p99 limit with hostile traffic: %g x p99 with valid traffic + %s ms = %s ms\n", maxSlowdown,
		ms(noiseFloor), ms(h.result.maxP99()))
	var did trafficReport
	for _, p := range h.result.phases {
		if p.kind == phaseHostile {
			did.add(p.traffic)
		}
	}
	fmt.Println("hostile actions:", did.Actions)
}
