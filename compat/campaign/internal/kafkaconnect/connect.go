package kafkaconnect

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/connect"
	"github.com/felixlog/felix/compat/harness"
)

const (
	pipeCount      = 2
	linesPerRound  = 2500 // per pipe
	linesPerSecond = 600  // per pipe
	// roundTimeout allows for a 6 s session timeout, a 1 s rebalance delay and two slow JVM starts.
	roundTimeout = 5 * time.Minute
)

// totals holds the counts reported in the ledger.
type totals struct {
	rounds, stops, kills, serverKills, serverStops, restarts, pauses, replaced int
	lines, duplicates                                                          int64
	slowest                                                                    time.Duration
}

func (t totals) String() string {
	return fmt.Sprintf("%d rounds (%d stops and %d kills of workers, %d kills and %d clean restarts of the server, "+
		"%d connector pairs restarted, %d paused, %d replaced), %d lines delivered, %d repeated in the sinks, "+
		"slowest round %v",
		t.rounds, t.stops, t.kills, t.serverKills, t.serverStops,
		t.restarts, t.pauses, t.replaced, t.lines, t.duplicates, t.slowest.Round(time.Second))
}

// runner holds the state of one run of the campaign.
type runner struct {
	o          campaign.Options
	dir        string
	server     harness.Server
	deployment *connect.Deployment
	totals     totals
}

// Run injects o.Rounds faults into two Connect workers and their server. An interrupted run cannot be resumed.
func Run(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	c := &runner{o: o, dir: filepath.Join(o.Out, fmt.Sprintf("%s-%d", o.Kind, o.Seed))}
	err := c.start(ctx)
	var problems []string
	for round := 1; err == nil && len(problems) == 0 && round <= o.Rounds; round++ {
		problems, err = c.round(ctx, round)
	}
	if err == nil {
		err = c.deployment.CheckTopics(ctx)
	}
	err = errors.Join(err, c.finish())
	v := campaign.Result{Summary: c.totals.String(), Violations: problems}
	if err == nil && len(problems) == 0 {
		return v, os.RemoveAll(c.dir)
	}
	fmt.Println("data directories and logs are kept in", c.dir)
	return v, err
}

func (c *runner) start(ctx context.Context) error {
	if err := os.RemoveAll(c.dir); err != nil {
		return err
	}
	var err error
	if c.server, err = campaign.StartServer(ctx, c.o, c.dir); err != nil {
		return err
	}
	cluster := connect.Cluster{Addr: c.server.Addr(), Group: "campaign.connect", ExactlyOnce: c.o.Kind == "connect-eos"}
	var pipes []*connect.Pipe
	for i := range pipeCount {
		p, err := connect.NewPipe(c.dir, fmt.Sprintf("campaign.pipe-%d", i+1))
		if err != nil {
			return err
		}
		pipes = append(pipes, p)
	}
	workers := []*connect.Worker{
		connect.NewWorker(cluster, filepath.Join(c.dir, "worker-1")),
		connect.NewWorker(cluster, filepath.Join(c.dir, "worker-2")),
	}
	if c.deployment, err = connect.NewDeployment(cluster, workers, pipes); err != nil {
		return err
	}
	if err := c.deployment.Start(ctx); err != nil {
		return err
	}
	return c.deployment.CreateConnectors(ctx)
}

func (c *runner) faults() []campaign.Fault {
	worker := func(random *rand.Rand) *connect.Worker {
		return c.deployment.Workers[random.IntN(len(c.deployment.Workers))]
	}
	pipe := func(random *rand.Rand) *connect.Pipe { return c.deployment.Pipes[random.IntN(len(c.deployment.Pipes))] }
	// A worker shuts down cleanly only after it has fully started.
	awaitRunning := c.deployment.AwaitRunning
	return []campaign.Fault{
		{Name: "stop and start a worker", Graceful: true, Inject: func(ctx context.Context, random *rand.Rand) error {
			c.totals.stops++
			w := worker(random)
			return errors.Join(awaitRunning(ctx), w.Stop(),
				harness.Sleep(ctx, time.Duration(random.IntN(3000))*time.Millisecond), w.Start())
		}},
		{Name: "kill and start a worker", Inject: func(ctx context.Context, random *rand.Rand) error {
			c.totals.kills++
			w := worker(random)
			return errors.Join(w.Kill(), harness.Sleep(ctx, time.Duration(random.IntN(3000))*time.Millisecond),
				w.Start())
		}},
		{Name: "kill and start both workers", Inject: func(context.Context, *rand.Rand) error {
			var err error
			for _, w := range c.deployment.Workers {
				c.totals.kills++
				err = errors.Join(err, w.Kill(), w.Start())
			}
			return err
		}},
		{Name: "kill the server", Inject: func(ctx context.Context, _ *rand.Rand) error {
			c.totals.serverKills++
			return campaign.KillAndRestart(ctx, c.server)
		}},
		{Name: "restart the server", Inject: func(ctx context.Context, _ *rand.Rand) error {
			c.totals.serverStops++
			return c.server.Restart(ctx)
		}},
		{Name: "kill a worker, then the server", Inject: func(ctx context.Context, random *rand.Rand) error {
			c.totals.kills++
			c.totals.serverKills++
			w := worker(random)
			return errors.Join(w.Kill(), campaign.KillAndRestart(ctx, c.server), w.Start())
		}},
		{Name: "restart connectors", Graceful: true, Inject: func(ctx context.Context, random *rand.Rand) error {
			c.totals.restarts++
			return errors.Join(awaitRunning(ctx), c.deployment.Restart(ctx, pipe(random)))
		}},
		{Name: "pause and resume connectors", Graceful: true, Inject: func(ctx context.Context, random *rand.Rand) error {
			c.totals.pauses++
			return errors.Join(awaitRunning(ctx),
				c.deployment.Pause(ctx, pipe(random), time.Duration(random.IntN(2000))*time.Millisecond))
		}},
		{Name: "delete and create connectors", Graceful: true, Inject: func(ctx context.Context, random *rand.Rand) error {
			c.totals.replaced++
			return errors.Join(awaitRunning(ctx), c.deployment.Replace(ctx, pipe(random)))
		}},
	}
}

// round injects one fault while writing lines, then checks the sink files.
func (c *runner) round(ctx context.Context, number int) ([]string, error) {
	random := rand.New(rand.NewPCG(c.o.Seed, uint64(number)))
	began := time.Now()
	chosen, err := campaign.PickFault(c.o, random, c.faults())
	if err != nil {
		return nil, err
	}
	after := time.Duration(random.Int64N(int64(linesPerRound * time.Second / linesPerSecond)))
	where := fmt.Sprintf("round %d, %s", number, chosen.Name)
	roundCtx, cancel := context.WithTimeoutCause(ctx, roundTimeout,
		fmt.Errorf("round did not finish within %v", roundTimeout))
	defer cancel()
	err = campaign.Concurrently(func() error { return c.deployment.Feed(roundCtx, linesPerRound, linesPerSecond) }, func() error {
		if err := harness.Sleep(ctx, after); err != nil {
			return err
		}
		return chosen.Inject(roundCtx, random)
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", where, err)
	}
	problems, err := c.deployment.Verify(roundCtx, chosen.Graceful)
	if err == nil {
		if dead := syscall.Kill(c.server.PID(), 0); dead != nil {
			err = fmt.Errorf("server exited unexpectedly: %w", dead)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", where, err)
	}
	c.totals.rounds++
	c.totals.lines, c.totals.duplicates = c.deployment.Totals()
	c.totals.slowest = max(c.totals.slowest, time.Since(began))
	fmt.Printf("round %d/%d: %s after %v: %d lines written, %d duplicates in total, %v\n",
		number, c.o.Rounds, chosen.Name, after.Round(time.Millisecond), c.totals.lines, c.totals.duplicates,
		time.Since(began).Round(time.Millisecond))
	for i, problem := range problems {
		problems[i] = where + ": " + problem
	}
	return problems, nil
}

// finish stops the workers and the server.
func (c *runner) finish() error {
	var err error
	if c.deployment != nil {
		err = c.deployment.Stop()
	}
	if c.server != nil {
		err = errors.Join(err, c.server.Stop())
	}
	return err
}
