package goclient

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// Stream names.
const (
	oneShardStream  = "client-one"
	fourShardStream = "client-four"
)

const (
	defaultRecordBytes = 500
	// callTimeout limits a blocking client call. It is long enough to span several server outages.
	callTimeout = 2 * time.Minute
	// maxGoroutineGrowth is the allowed increase in goroutines between the first and last third of the kills.
	maxGoroutineGrowth = 10
)

// runner holds the state of one run of the campaign.
type runner struct {
	o      campaign.Options
	dir    string
	check  *checker
	server harness.Server

	writers, readers *client.Client
	publishers       []*publisher
	subscribers      []*subscriber

	kills, startKills, repaired, clean int
	slowest                            time.Duration
	goroutines                         []float64
	leaked                             int // goroutines left after closing the clients

	resumed, lags atomic.Int64
}

// Run kills the server o.Rounds times while the Go client publishes and subscribes.
func Run(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	if o.Size == 0 {
		o.Size = defaultRecordBytes
	}
	c := &runner{o: o, dir: filepath.Join(o.Out, fmt.Sprintf("client-%d", o.Seed)), check: newChecker()}
	before := runtime.NumGoroutine()
	err := c.open(ctx)
	if err == nil {
		err = c.run(ctx)
	}
	err = errors.Join(err, c.close())
	if err == nil {
		c.leaked, err = c.awaitGoroutines(ctx, before)
	}
	if err == nil {
		first, last := thirds(c.goroutines)
		if last > first+maxGoroutineGrowth {
			c.check.Failf("client goroutines grew from %.0f in the first third of the kills to %.0f in the last",
				first, last)
		}
	}
	err = errors.Join(err, c.finish(ctx, err == nil))
	v := campaign.Result{Violations: c.check.Failures(), Summary: o.Transport() + ", " + c.counts()}
	if ctx.Err() == nil && err == nil && len(v.Violations) == 0 {
		return v, os.RemoveAll(c.dir)
	}
	fmt.Println("data directory and log are kept in", c.dir)
	return v, err
}

// thirds returns the medians of the first and last third of samples.
func thirds(samples []float64) (first, last float64) {
	n := len(samples) / 3
	if n == 0 {
		return 0, 0
	}
	middle := func(part []float64) float64 { return slices.Sorted(slices.Values(part))[len(part)/2] }
	return middle(samples[:n]), middle(samples[len(samples)-n:])
}

// counts formats the run's totals for the ledger.
func (c *runner) counts() string {
	k := c.check
	k.mu.Lock()
	defer k.mu.Unlock()
	first, last := thirds(c.goroutines)
	return fmt.Sprintf("%d kills (%d while starting), %d acknowledged, %d failed with unknown outcome, %d not stored, "+
		"%d allowed duplicates, %d events to %d subscribers, %d resubscriptions, %d lag notifications, "+
		"slowest recovery %v, goroutines %.0f -> %.0f and %d leaked, log verify %d clean %d to repair",
		c.kills, c.startKills, k.acked, k.unknown, k.rejected, k.repeated, k.events, len(c.subscribers),
		c.resumed.Load(), c.lags.Load(),
		c.slowest.Round(time.Millisecond), first, last, c.leaked, c.clean, c.repaired)
}

// open starts the server, creates the streams and connects the clients.
func (c *runner) open(ctx context.Context) error {
	if err := errors.Join(os.RemoveAll(c.dir), os.MkdirAll(c.dir, 0o755)); err != nil {
		return err
	}
	var env []string
	if c.o.Fsync != "" {
		env = append(env, "FELIX_DURABLE_FSYNC_MODE="+c.o.Fsync)
	}
	var err error
	if c.server, err = harness.NewFelix(harness.Options{
		Dir: c.dir, Security: harness.Development,
		FelixEnv: env,
	}); err != nil {
		return err
	}
	if err := c.server.Start(ctx); err != nil {
		return err
	}
	for stream, shards := range map[string]int32{oneShardStream: 1, fourShardStream: 4} {
		if err := campaign.CreateTopicWithConfig(ctx, c.server.Addr(), stream, shards, nil); err != nil {
			return err
		}
	}
	dev := filepath.Join(c.server.DataDir(), "dev")
	config := client.Config{
		Addrs: []string{c.server.ListenerAddr("native")}, CAFile: filepath.Join(dev, "ca.pem"),
		Token:          client.TokenFile(filepath.Join(dev, "token")),
		RequestTimeout: callTimeout, Transport: client.Transport(c.o.Transport()),
	}
	if c.writers, err = client.Connect(ctx, config); err != nil {
		return err
	}
	if c.readers, err = client.Connect(ctx, config); err != nil {
		return err
	}
	for _, p := range []*publisher{
		{stream: oneShardStream, kind: exactlyOnce, batch: 1, rate: 50},
		{stream: oneShardStream, kind: exactlyOnce, batch: 1, rate: 200, async: true},
		{stream: oneShardStream, kind: atMostOnce, batch: 1, rate: 50, async: true},
		{stream: fourShardStream, kind: exactlyOnce, batch: 1, rate: 200, keys: 40, async: true},
		{stream: fourShardStream, kind: exactlyOnce, batch: 5, rate: 20, keys: 8},
		{stream: fourShardStream, kind: atLeastOnce, batch: 1, rate: 50, keys: 8, async: true},
		{stream: fourShardStream, kind: atMostOnce, batch: 1, rate: 50, keys: 8},
	} {
		p.c, p.id = c, c.check.addPublisher(p.kind)
		options := client.PublisherOptions{Guarantee: client.Guarantee(p.kind)}
		if p.p, err = c.writers.NewPublisher(client.Stream{Name: p.stream}, options); err != nil {
			return err
		}
		c.publishers = append(c.publishers, p)
	}
	for _, f := range []*subscriber{
		{stream: oneShardStream},
		{stream: fourShardStream},
		{stream: oneShardStream, resubscribes: true},
		{stream: fourShardStream, resubscribes: true},
		{stream: fourShardStream, fromLatest: true},
	} {
		f.c = c
		c.subscribers = append(c.subscribers, f)
	}
	return nil
}

// run starts the workload, performs the kills and waits for all subscribers to catch up.
func (c *runner) run(ctx context.Context) error {
	fmt.Printf("%d kills, seed %d, %d publishers, %d subscribers, in %s\n", c.o.Rounds, c.o.Seed, len(c.publishers),
		len(c.subscribers), c.dir)
	stop, end := context.WithCancel(ctx)
	defer end()
	following, endFollowing := context.WithCancel(ctx)
	defer endFollowing()
	var publishing, reading sync.WaitGroup
	for _, f := range c.subscribers {
		reading.Go(func() { f.run(following) })
	}
	for i, p := range c.publishers {
		random := rand.New(rand.NewPCG(c.o.Seed, uint64(i)))
		publishing.Go(func() { p.run(ctx, stop, random) })
	}
	err := c.awaitProgress(ctx, c.progress())
	for err == nil && c.kills < c.o.Rounds && len(c.check.Failures()) == 0 {
		err = c.round(ctx)
	}
	end()
	publishing.Wait()
	if err == nil && len(c.check.Failures()) == 0 {
		err = c.awaitEnd(ctx)
	}
	endFollowing()
	reading.Wait()
	if err == nil && len(c.check.Failures()) == 0 {
		sent := make([]int64, len(c.publishers))
		for i, p := range c.publishers {
			sent[i] = p.sent
		}
		c.check.checkFinal(sent)
	}
	return err
}

// round kills and restarts the server, then waits for all clients to recover.
func (c *runner) round(ctx context.Context) error {
	random := rand.New(rand.NewPCG(c.o.Seed, 1000+uint64(c.kills)))
	run := 50*time.Millisecond + time.Duration(random.Int64N(int64(2*time.Second)))
	if err := harness.Sleep(ctx, run); err != nil {
		return err
	}
	if err := campaign.CheckAlive(c.server); err != nil {
		return err
	}
	if err := c.server.Kill(); err != nil {
		return err
	}
	c.kills++
	if err := c.verify(ctx); err != nil {
		return err
	}
	during := ""
	for random.Float64() < campaign.StartupKillChance && c.kills < c.o.Rounds {
		after := campaign.StartupKillDelay(random)
		if err := campaign.StartAndKill(ctx, c.server, after); err != nil {
			return err
		}
		c.kills++
		c.startKills++
		during += fmt.Sprintf(", again after %v of starting", after.Round(time.Millisecond))
	}
	if random.Float64() < 0.2 {
		// Exceed the idle timeout, so that every connection is closed.
		if err := harness.Sleep(ctx, 7*time.Second); err != nil {
			return err
		}
		during += ", seven seconds later"
	}
	startCtx, cancel := context.WithTimeout(ctx, campaign.StartTimeout)
	err := c.server.Restart(startCtx)
	cancel()
	if err != nil {
		return fmt.Errorf("restart after kill %d: %w", c.kills, err)
	}
	began := time.Now()
	if err := c.awaitProgress(ctx, c.progress()); err != nil {
		return fmt.Errorf("after kill %d: %w", c.kills, err)
	}
	took := time.Since(began)
	c.slowest = max(c.slowest, took)
	c.goroutines = append(c.goroutines, float64(runtime.NumGoroutine()))
	fmt.Printf("kill %3d/%d after %4d ms%s: clients recovered in %v, %d goroutines\n",
		c.kills, c.o.Rounds, run.Milliseconds(), during, took.Round(time.Millisecond), runtime.NumGoroutine())
	return nil
}

// verify checks that the killed server's data is clean or repairable.
func (c *runner) verify(ctx context.Context) error {
	if !c.o.Verify {
		return nil
	}
	code, out, _, err := campaign.VerifyLog(ctx, c.server.DataDir())
	switch {
	case err != nil:
		return err
	case code == campaign.VerifyClean:
		c.clean++
	case code == campaign.VerifyRepair:
		c.repaired++
	default:
		return fmt.Errorf("felix log verify: exit %d after a kill\n%s", code, out)
	}
	return nil
}

// progress returns each publisher's acknowledgement count, followed by each subscriber's event count.
func (c *runner) progress() []int64 {
	var out []int64
	for _, p := range c.publishers {
		out = append(out, p.acks.Load())
	}
	for _, f := range c.subscribers {
		out = append(out, f.events.Load())
	}
	return out
}

// awaitProgress waits until every publisher and subscriber has advanced past its count in before.
func (c *runner) awaitProgress(ctx context.Context, before []int64) error {
	limit := time.Now().Add(campaign.ProgressTimeout)
	for {
		missing := ""
		for i, n := range c.progress() {
			switch {
			case n > before[i]:
			case i < len(c.publishers):
				missing = fmt.Sprintf("publisher %d to %s", i, c.publishers[i].stream)
			default:
				missing = fmt.Sprintf("subscriber %d of %s", i-len(c.publishers),
					c.subscribers[i-len(c.publishers)].stream)
			}
		}
		if missing == "" || len(c.check.Failures()) > 0 {
			return nil
		}
		if time.Now().After(limit) {
			return fmt.Errorf("%s made no progress within %v of the restart", missing, campaign.ProgressTimeout)
		}
		if err := harness.Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

// awaitEnd waits until every subscriber has reached the end of its shards.
func (c *runner) awaitEnd(ctx context.Context) error {
	limit := time.Now().Add(campaign.ProgressTimeout)
	for _, f := range c.subscribers {
		stream := client.Stream{Name: f.stream}
		shards, err := c.readers.Shards(ctx, stream)
		if err != nil {
			return err
		}
		for shard := range uint32(shards) {
			b, err := c.readers.Bounds(ctx, stream, shard)
			if err != nil {
				return err
			}
			for f.next(shard) < b.End {
				if time.Now().After(limit) {
					c.check.Failf("%s shard %d: log end offset is %d, but a subscriber is stuck at %d", f.stream,
						shard, b.End, f.next(shard))
					return nil
				}
				if err := harness.Sleep(ctx, 20*time.Millisecond); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// close closes the clients and returns an error if that hangs.
func (c *runner) close() error {
	closed := make(chan error, 1)
	go func() {
		var err error
		for _, cl := range []*client.Client{c.writers, c.readers} {
			if cl != nil {
				err = errors.Join(err, cl.Close())
			}
		}
		closed <- err
	}()
	select {
	case err := <-closed:
		return err
	case <-time.After(campaign.ProgressTimeout):
		return errors.New("timed out closing the clients")
	}
}

// awaitGoroutines waits for the goroutine count to drop to before. It returns the number leaked.
func (c *runner) awaitGoroutines(ctx context.Context, before int) (int, error) {
	// Allow for the harness, which is still waiting on the server process.
	before += 2
	limit := time.Now().Add(campaign.ProgressTimeout)
	for runtime.NumGoroutine() > before {
		if time.Now().After(limit) {
			stacks := make([]byte, 1<<20)
			stacks = stacks[:runtime.Stack(stacks, true)]
			c.check.Failf("%d goroutines before, %d after all clients were closed\n%s", before, runtime.NumGoroutine(),
				stacks)
			return runtime.NumGoroutine() - before, nil
		}
		if err := harness.Sleep(ctx, 20*time.Millisecond); err != nil {
			return 0, err
		}
	}
	return 0, nil
}

// finish stops the server. If the campaign passed, it also checks that the shutdown was clean.
func (c *runner) finish(ctx context.Context, passed bool) error {
	if c.server == nil {
		return nil
	}
	err := c.server.Stop()
	if passed && err == nil && c.o.Verify {
		c.check.CheckCleanShutdown(ctx, c.server)
	}
	return err
}
