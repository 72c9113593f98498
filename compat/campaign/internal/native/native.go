package native

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// The first two streams carry the main workload. The drop check uses lossyStream and ephemeralStream. Malformed peers
// subscribe to idleStream.
const (
	oneShardStream  = "native-one"
	fourShardStream = "native-four"
	lossyStream     = "native-gaps"
	idleStream      = "native-quiet"
	ephemeralStream = "native-fading"
)

const (
	defaultRecordBytes = 1000
	// phaseLength is the approximate duration of a phase, during which the server runs without restarts.
	phaseLength = 3 * time.Minute
	// minPhases is the minimum number of phases in a run.
	minPhases = 3
	// restartsPerPhase is the number of restarts between phases. Graceful stops and kills alternate.
	restartsPerPhase = 4
	// dropCheckMargin is how long before the end of a phase the drop check stops publishing.
	dropCheckMargin = 12 * time.Second
	// outageGrace is how long client errors are tolerated after a restart. Clients detect a killed server only after
	// the 6 s idle timeout.
	outageGrace      = 15 * time.Second
	progressInterval = 20 * time.Second
)

// runner holds the state of one run of the campaign.
type runner struct {
	o               campaign.Options
	dir             string
	check           *checker
	server          harness.Server
	target          endpoint
	publishers      []*publisher
	tailReaders     []*tailReader
	nextDropCheckID int32 // accessed only by the running drop check
	result          measurements
	kills           int
	stops           int

	lags, forcedLags, replays, tooOld, repeats, hostile, missed, dropCheckRecords atomic.Int64

	mu      sync.Mutex
	down    bool
	readyAt time.Time
}

// Run runs the native protocol workload for o.Rounds minutes. An interrupted run cannot be resumed.
func Run(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	if o.Size == 0 {
		o.Size = defaultRecordBytes
	}
	c := &runner{
		o: o, dir: filepath.Join(o.Out, fmt.Sprintf("native-%d", o.Seed)), check: newChecker(),
		nextDropCheckID: 1 << 20,
	}
	c.result.tcp = o.TCP
	began := time.Now()
	err := c.open(ctx)
	if err == nil {
		err = c.run(ctx)
	}
	if err == nil {
		for _, problem := range c.result.problems() {
			c.check.Failf("%s", problem)
		}
	}
	err = errors.Join(err, c.finish(ctx, err == nil))
	v := campaign.Result{Violations: c.check.Failures()}
	acked, rejected, events := c.check.counts()
	subscriptions := int64(0)
	for _, f := range c.tailReaders {
		subscriptions += f.count.Load()
	}
	v.Summary = fmt.Sprintf("%s, %v, %d phases, %d clean restarts, %d kills, "+
		"%d acknowledged (%d resent on purpose, %d rejected), "+
		"%d events, %d tail readers with %d subscriptions, %d replays (%d too old), %d lag notifications (%d forced), "+
		"%d of %d drop check records missed by stalled subscribers, %d malformed peers; %s",
		o.Transport(), time.Since(began).Round(time.Second), len(c.result.phases), c.stops, c.kills, acked, c.repeats.Load(),
		rejected, events, len(c.tailReaders), subscriptions,
		c.replays.Load(), c.tooOld.Load(), c.lags.Load()+c.forcedLags.Load(), c.forcedLags.Load(), c.missed.Load(),
		c.dropCheckRecords.Load(), c.hostile.Load(), c.result)
	if ctx.Err() == nil && err == nil && len(v.Violations) == 0 {
		return v, os.RemoveAll(c.dir)
	}
	fmt.Println("data directory and log are kept in", c.dir)
	return v, err
}

// open starts the server and creates the streams.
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
	c.setDown(false)
	c.target = endpoint{
		addr: c.server.ListenerAddr("native"), dir: filepath.Join(c.server.DataDir(), "dev"), tcp: c.o.TCP,
	}
	for _, s := range []struct {
		name      string
		shards    int32
		retention int
	}{{oneShardStream, 1, 12 << 20}, {fourShardStream, 4, 3 << 20}, {lossyStream, 1, 2 << 20}, {idleStream, 1, 1 << 20}} {
		err := campaign.CreateTopicWithConfig(ctx, c.server.Addr(), s.name, s.shards, map[string]*string{
			"retention.bytes": kadm.StringPtr(strconv.Itoa(s.retention)),
			"segment.bytes":   kadm.StringPtr(strconv.Itoa(1 << 20)),
		})
		if err != nil {
			return err
		}
		for shard := range s.shards {
			if s.name == oneShardStream || s.name == fourShardStream {
				c.tailReaders = append(c.tailReaders, &tailReader{c: c, shardID: shardID{s.name, shard}})
			}
		}
	}
	// Add a second reader of one shard, to check that readers agree.
	c.tailReaders = append(c.tailReaders, &tailReader{c: c, shardID: shardID{oneShardStream, 0}})
	if err := c.createEphemeralStream(ctx); err != nil {
		return err
	}
	for _, p := range []*publisher{
		{stream: oneShardStream, batch: 1, rate: 40},
		{stream: oneShardStream, batch: 15, rate: 5},
		{stream: oneShardStream, batch: 1, rate: 10, idempotent: true},
		{stream: fourShardStream, batch: 1, rate: 40, keys: 50},
		{stream: fourShardStream, batch: 3, rate: 10, keys: 50},
		{stream: fourShardStream, batch: 4, rate: 5, keys: 1, idempotent: true},
		{stream: fourShardStream, batch: 1, rate: 10, keys: 1, idempotent: true},
	} {
		p.c, p.id = c, c.check.addPublisher(p.stream)
		c.publishers = append(c.publishers, p)
		c.result.rate += float64(p.rate) * float64(1+p.batch) / 2
	}
	return nil
}

// createEphemeralStream creates an in-memory stream through the REST API.
func (c *runner) createEphemeralStream(ctx context.Context) error {
	token, err := c.target.read("api-token")
	if err != nil {
		return err
	}
	body, err := json.Marshal(map[string]any{"stream": ephemeralStream, "durable": false})
	if err != nil {
		return err
	}
	url := fmt.Sprintf("http://%s/v1/tenants/%s/namespaces/%s/streams", c.server.ListenerAddr("api"), defaultTenant,
		defaultNamespace)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+token)
	req.Header.Set("Content-Type", "application/json")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusCreated {
		return fmt.Errorf("create %s: %s", ephemeralStream, res.Status)
	}
	return nil
}

// run starts the clients, runs all phases and performs the final checks.
func (c *runner) run(ctx context.Context) error {
	fmt.Printf("%d minutes, seed %d: %d publishers, %.0f records/s of %d bytes in total, %d tail readers, in %s\n",
		c.o.Rounds, c.o.Seed, len(c.publishers), c.result.rate, c.o.Size, len(c.tailReaders), c.dir)
	// Tail readers stop last, after they have caught up.
	stop, end := context.WithCancel(ctx)
	defer end()
	working, abort := context.WithCancel(ctx) // aborts requests in flight if the server fails
	defer abort()
	following, endFollowing := context.WithCancel(ctx)
	defer endFollowing()
	var publishing, others, reading sync.WaitGroup
	for _, f := range c.tailReaders {
		reading.Go(func() { f.run(following) })
	}
	var mu sync.Mutex
	var errs []error
	for i, p := range c.publishers {
		random := rand.New(rand.NewPCG(c.o.Seed, uint64(i)))
		publishing.Go(func() {
			if err := p.run(working, stop, random); err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}
		})
	}
	for i := range 2 {
		random := rand.New(rand.NewPCG(c.o.Seed, 100+uint64(i)))
		others.Go(func() { c.replay(working, stop, random) })
	}
	others.Go(func() { c.runMalformedPeers(working, stop, rand.New(rand.NewPCG(c.o.Seed, 200))) })
	err := c.runPhases(ctx)
	if err != nil {
		abort()
	}
	end()
	publishing.Wait()
	others.Wait()
	if err == nil && len(c.check.Failures()) == 0 {
		err = c.awaitEnd(ctx)
	}
	endFollowing()
	reading.Wait()
	if err == nil {
		c.check.checkFinal()
	}
	return errors.Join(append(errs, err)...)
}

// runPhases runs all phases and restarts the server between them.
func (c *runner) runPhases(ctx context.Context) error {
	total := time.Duration(c.o.Rounds) * time.Minute
	phases := max(minPhases, int(total/phaseLength))
	random := rand.New(rand.NewPCG(c.o.Seed, 300))
	for phase := range phases {
		began := time.Now()
		length := total / time.Duration(phases)
		if phase > 0 {
			for i := range restartsPerPhase {
				if err := c.restart(ctx, (i+phase)%2 == 1); err != nil {
					return fmt.Errorf("before phase %d: %w", phase+1, err)
				}
				// A random delay varies the point at which the next restart interrupts the publishers.
				if err := harness.Sleep(ctx, time.Duration(random.Int64N(int64(4*time.Second)))); err != nil {
					return err
				}
			}
		}
		if err := c.runPhase(ctx, phase, began, length, random); err != nil {
			return fmt.Errorf("phase %d: %w", phase+1, err)
		}
		if len(c.check.Failures()) > 0 {
			return nil // stop at the first violation
		}
	}
	return nil
}

// runPhase samples the server's resource usage for one phase. Concurrently, it runs the lag notification check during
// the warm-up and the drop check afterwards.
func (c *runner) runPhase(
	ctx context.Context, phase int, began time.Time, length time.Duration, random *rand.Rand,
) error {
	over := began.Add(length)
	warm := time.Now().Add(min(warmUp, time.Until(over)/2))
	dropCheckCtx, stopDropCheck := context.WithDeadline(ctx, over.Add(-dropCheckMargin))
	defer stopDropCheck()
	checkErr := make(chan error, 1)
	seed := random.Uint64()
	go func() {
		random := rand.New(rand.NewPCG(seed, 0))
		err := c.checkLagNotification(ctx, c.tailReaders[random.IntN(len(c.tailReaders))].shardID)
		if err == nil {
			err = harness.Sleep(ctx, time.Until(warm))
		}
		if err == nil {
			err = c.runDropCheck(ctx, dropCheckCtx, random)
		}
		checkErr <- err
	}()
	var samples []usageSample
	lastPrint := time.Now()
	tick := time.NewTicker(2 * time.Second)
	defer tick.Stop()
	for time.Now().Before(over) && len(c.check.Failures()) == 0 {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if err := campaign.CheckAlive(c.server); err != nil {
			return err
		}
		s, err := c.sample(ctx)
		if err != nil {
			return err
		}
		if s.at.After(warm) {
			samples = append(samples, s)
		}
		if time.Since(lastPrint) > progressInterval {
			lastPrint = time.Now()
			fmt.Printf("phase %d, %v left: resident %.0f MiB, heap %.0f MiB, %.0f goroutines, %.0f descriptors, "+
				"%d acknowledged, %d replays, %d missed in drop checks, %d malformed peers\n",
				phase+1, time.Until(over).Round(time.Second), s.Resident/(1<<20), s.Heap/(1<<20), s.Goroutines,
				s.Descriptors, s.acked,
				c.replays.Load(), c.missed.Load(), c.hostile.Load())
		}
	}
	c.result.phases = append(c.result.phases, samples)
	stopDropCheck()
	return <-checkErr
}

// restart stops or kills the server, starts it, and waits for all publishers and tail readers to resume.
func (c *runner) restart(ctx context.Context, kill bool) error {
	if err := campaign.CheckAlive(c.server); err != nil {
		return err
	}
	c.setDown(true)
	if kill {
		if err := c.server.Kill(); err != nil {
			return err
		}
		c.kills++
	} else {
		c.stops++
	}
	began := time.Now()
	startCtx, cancel := context.WithTimeout(ctx, campaign.StartTimeout)
	defer cancel()
	if err := c.server.Restart(startCtx); err != nil { // stops a running server first
		return fmt.Errorf("restart: %w", err)
	}
	c.setDown(false)
	ready := time.Since(began)
	acks, positions := c.progress()
	limit := time.Now().Add(campaign.ProgressTimeout)
	for {
		nowAcks, nowPositions := c.progress()
		missing := ""
		for i := range acks {
			if nowAcks[i] == acks[i] {
				missing = fmt.Sprintf("publisher %d to %s", i, c.publishers[i].stream)
			}
		}
		for i := range positions {
			if nowPositions[i] == positions[i] {
				missing = fmt.Sprintf("tail reader of %v", c.tailReaders[i].shardID)
			}
		}
		if missing == "" {
			break
		}
		if time.Now().After(limit) {
			return fmt.Errorf("%s made no progress within %v of the restart", missing, campaign.ProgressTimeout)
		}
		if err := harness.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	fmt.Printf("restart (killed: %v): ready after %v, clients recovered after %v\n", kill,
		ready.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
	return nil
}

// progress returns each publisher's acknowledgement count and each tail reader's position.
func (c *runner) progress() (acks, positions []int64) {
	for _, p := range c.publishers {
		acks = append(acks, p.acks.Load())
	}
	for _, f := range c.tailReaders {
		positions = append(positions, f.next.Load())
	}
	return acks, positions
}

// awaitEnd waits until every tail reader has reached the end of its shard.
func (c *runner) awaitEnd(ctx context.Context) error {
	limit := time.Now().Add(campaign.ProgressTimeout)
	for _, f := range c.tailReaders {
		sub, err := c.target.subscribe(ctx,
			subscribeRequest{
				stream: f.shardID.stream, shard: f.shardID.shard, start: "latest",
				features: offeredFeatures,
			})
		if err != nil {
			return err
		}
		sub.close()
		for f.next.Load() < sub.start {
			if time.Now().After(limit) {
				c.check.Failf("%v: log end offset is %d, but a tail reader is stuck at %d", f.shardID, sub.start,
					f.next.Load())
				return nil
			}
			if err := harness.Sleep(ctx, 50*time.Millisecond); err != nil {
				return err
			}
		}
		if at := f.next.Load(); at != sub.start {
			c.check.Failf("%v: log end offset is %d, but a tail reader is at %d", f.shardID, sub.start, at)
		}
	}
	return nil
}

// setDown records that a planned server outage has begun or ended.
func (c *runner) setDown(down bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.down, c.readyAt = down, time.Now()
}

// inOutage reports whether an operation that started at began overlapped a restart or its grace period.
func (c *runner) inOutage(began time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.down || began.Before(c.readyAt) || time.Now().Before(c.readyAt.Add(outageGrace)) && c.kills+c.stops > 0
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
