package kafkastreams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/streams"
)

const (
	partitions     = 3
	linesPerRound  = 2500
	linesPerSecond = 600 // each line has five words
	// roundsPerJob is the number of rounds after which the application's internal topics are checked and a new
	// application starts.
	roundsPerJob = 10
	// roundTimeout allows for a 6 s session timeout and slow JVM starts.
	roundTimeout = 5 * time.Minute
)

// totals counts the rounds, faults, words and duplicates of a Kafka Streams campaign for its summary.
type totals struct {
	rounds, exact, recoveries, closes, kills, wipes, serverKills, serverStops, secondInstances, jobs int
	words, duplicates, left, updates                                                                 int64
	slowest                                                                                          time.Duration
}

func (t totals) String() string {
	return fmt.Sprintf("%d rounds (%d closes and %d kills of the application, %d state wipes, %d second instances, "+
		"%d kills and %d clean restarts of the server), %d words counted, %d duplicates, %d rounds with exact counts, "+
		"%d task recoveries, %d applications, changelogs hold %d of %d updates, slowest round %v",
		t.rounds, t.closes, t.kills, t.wipes, t.secondInstances, t.serverKills, t.serverStops, t.words, t.duplicates,
		t.exact, t.recoveries, t.jobs,
		t.left, t.updates, t.slowest.Round(time.Second))
}

// runner holds the state of one run of the campaign.
type runner struct {
	o        campaign.Options
	mode     streams.Mode
	protocol string // the group.protocol of Kafka Streams
	dir      string
	server   harness.Server
	job      *streams.Job
	apps     [2]*streams.App // the second instance runs only during one kind of fault
	totals   totals
	// Totals of the finished jobs.
	words, duplicates int64
	problems          []string
}

const classic = "classic"

// protocols are the values of group.protocol. The second one is KIP-1071.
var protocols = []string{classic, "streams"}

// modes maps the kinds of campaign to their applications.
var modes = map[string]streams.Mode{
	"streams": streams.AtLeastOnce, "streams-eos": streams.ExactlyOnce, "flink": streams.Flink,
}

// Run injects o.Rounds faults into the application of o.Kind and its server. An interrupted run cannot be resumed.
func Run(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	kind, _, _ := strings.Cut(o.Kind, "+") // the rest only changes the seed
	s := &runner{o: o, mode: modes[kind], dir: filepath.Join(o.Out, fmt.Sprintf("%s-%d", kind, o.Seed))}
	s.protocol = cmp.Or(o.Protocol, protocols[o.Seed%uint64(len(protocols))])
	if !slices.Contains(protocols, s.protocol) {
		return campaign.Result{}, fmt.Errorf("-protocol must be one of %q", protocols)
	}
	if s.mode == streams.Flink {
		s.protocol = classic
	}
	err := s.start(ctx)
	for round := 1; err == nil && round <= o.Rounds; round++ {
		err = s.round(ctx, round)
		if err == nil && (round%roundsPerJob == 0 || round == o.Rounds) {
			err = s.finishJob(ctx)
		}
	}
	err = errors.Join(err, s.finish())
	v := campaign.Result{Summary: fmt.Sprintf("%s protocol, %v", s.protocol, s.totals), Violations: s.problems}
	if errors.Is(err, campaign.ErrViolated) {
		err = nil
	}
	if err == nil && len(v.Violations) == 0 {
		return v, os.RemoveAll(s.dir)
	}
	fmt.Println("data directories and logs are kept in", s.dir)
	return v, err
}

func (s *runner) start(ctx context.Context) error {
	if err := os.RemoveAll(s.dir); err != nil {
		return err
	}
	var err error
	s.server, err = campaign.StartServer(ctx, s.o, s.dir)
	return err
}

// newJob starts an application on new topics. About half of the jobs use static membership.
func (s *runner) newJob(ctx context.Context, random *rand.Rand) error {
	s.totals.jobs++
	var err error
	s.job, err = streams.NewJob(ctx, s.server.Addr(), fmt.Sprintf("campaign.words-%d", s.totals.jobs), partitions, s.mode)
	if err != nil {
		return err
	}
	if s.protocol != classic { // the server sets the session timeout
		if err := s.job.SetGroupConfig(ctx, "streams.session.timeout.ms", "6000"); err != nil {
			return err
		}
	}
	static := random.IntN(2) == 0
	// A longer commit interval leaves more uncommitted work at a kill or close.
	interval := []int{200, 1000, 3000}[random.IntN(3)]
	for i := range s.apps {
		// Short segments let the changelog be compacted during the run.
		settings := []string{
			"changelog.segment.ms=3000", "changelog.min.cleanable.dirty.ratio=0.01",
			fmt.Sprintf("commit.interval.ms=%d", interval),
		}
		if s.mode == streams.Flink {
			settings = append(settings, "transaction.naming="+[]string{"INCREMENTING", "POOLING"}[s.totals.jobs%2])
		} else {
			settings = append(settings, "group.protocol="+s.protocol)
		}
		if static {
			settings = append(settings, fmt.Sprintf("group.instance.id=app-%d", i+1))
		}
		dir := filepath.Join(s.dir, fmt.Sprintf("%s-%d", s.job.ID, i+1))
		s.apps[i] = streams.NewApp(s.job, streams.AppOptions{Dir: dir, Settings: settings})
	}
	fmt.Printf("%s: static members %v, commits every %d ms\n", s.job.ID, static, interval)
	return s.apps[0].Start()
}

func (s *runner) faults() []campaign.Fault {
	app := func() *streams.App { return s.apps[0] }
	wipe := func(random *rand.Rand) error {
		if random.IntN(3) != 0 || s.mode == streams.Flink {
			return nil
		}
		s.totals.wipes++
		return app().Wipe()
	}
	return []campaign.Fault{
		{Name: "close and start the application", Graceful: true, Inject: func(ctx context.Context, random *rand.Rand) error {
			s.totals.closes++
			return errors.Join(app().AwaitRunning(ctx), app().Close(), wipe(random), app().Start())
		}},
		{Name: "kill and start the application", Inject: func(_ context.Context, random *rand.Rand) error {
			s.totals.kills++
			return errors.Join(app().Kill(), wipe(random), app().Start())
		}},
		{Name: "kill the server", Inject: func(ctx context.Context, _ *rand.Rand) error {
			s.totals.serverKills++
			return campaign.KillAndRestart(ctx, s.server)
		}},
		{Name: "restart the server", Inject: func(ctx context.Context, _ *rand.Rand) error {
			s.totals.serverStops++
			return s.server.Restart(ctx)
		}},
		{Name: "kill the application, then the server", Inject: func(ctx context.Context, random *rand.Rand) error {
			s.totals.kills++
			s.totals.serverKills++
			return errors.Join(app().Kill(), wipe(random), campaign.KillAndRestart(ctx, s.server), app().Start())
		}},
		{Name: "start and stop a second instance", Inject: func(ctx context.Context, random *rand.Rand) error {
			s.totals.secondInstances++
			second := s.apps[1]
			if err := errors.Join(second.Start(), second.AwaitRunning(ctx)); err != nil {
				return err
			}
			if err := harness.Sleep(ctx, time.Duration(random.IntN(2000))*time.Millisecond); err != nil {
				return err
			}
			if random.IntN(2) == 0 {
				s.totals.kills++
				return second.Kill()
			}
			s.totals.closes++
			return second.Close()
		}},
	}
}

// round injects one fault while writing lines, then checks the word counts.
func (s *runner) round(ctx context.Context, number int) error {
	random := rand.New(rand.NewPCG(s.o.Seed, uint64(number)))
	began := time.Now()
	if s.job == nil {
		if err := s.newJob(ctx, random); err != nil {
			return err
		}
	}
	chosen, err := campaign.PickFault(s.o, random, slices.DeleteFunc(s.faults(), func(f campaign.Fault) bool {
		return s.mode == streams.Flink && !strings.HasPrefix(f.Name, "kill")
	}))
	if err != nil {
		return err
	}
	lines := rand.New(rand.NewPCG(s.o.Seed, uint64(number)<<32)) // separate generator: runs concurrently with the fault
	after := time.Duration(random.Int64N(int64(linesPerRound * time.Second / linesPerSecond)))
	where := fmt.Sprintf("round %d, %s", number, chosen.Name)
	roundCtx, cancel := context.WithTimeoutCause(ctx, roundTimeout,
		fmt.Errorf("round did not finish within %v", roundTimeout))
	defer cancel()
	err = campaign.Concurrently(func() error { return s.job.Feed(roundCtx, lines, linesPerRound, linesPerSecond) }, func() error {
		if err := harness.Sleep(ctx, after); err != nil {
			return err
		}
		return chosen.Inject(roundCtx, random)
	})
	if err != nil {
		return fmt.Errorf("%s: %w", where, err)
	}
	problems, recoveries, err := s.job.Verify(roundCtx, chosen.Graceful, s.apps[:], s.checkAlive)
	if err != nil {
		return fmt.Errorf("%s: %w", where, err)
	}
	words, duplicates := s.job.Totals()
	fmt.Printf("round %d/%d: %s after %v: %d words written, %d duplicates in total, %d task recoveries, %v\n",
		number, s.o.Rounds, chosen.Name, after.Round(time.Millisecond), words, duplicates, recoveries,
		time.Since(began).Round(time.Millisecond))
	s.totals.rounds++
	s.totals.recoveries += recoveries
	if chosen.Graceful && recoveries == 0 || s.mode != streams.AtLeastOnce {
		s.totals.exact++
	}
	s.totals.words, s.totals.duplicates = s.words+words, s.duplicates+duplicates
	s.totals.slowest = max(s.totals.slowest, time.Since(began))
	return s.recordViolations(where, problems)
}

// recordViolations adds problems to the result and returns campaign.ErrViolated if there are any.
func (s *runner) recordViolations(where string, problems []string) error {
	for _, problem := range problems {
		s.problems = append(s.problems, where+": "+problem)
	}
	if len(problems) > 0 {
		return campaign.ErrViolated
	}
	return nil
}

// checkAlive returns an error if the server or an application instance has exited unexpectedly.
func (s *runner) checkAlive() error {
	for _, app := range s.apps {
		if err := app.CheckAlive(); err != nil {
			return err
		}
	}
	if err := campaign.CheckAlive(s.server); err != nil {
		return err
	}
	return nil
}

// checkAndDeleteTopics checks the application's internal topics, closes it and deletes its topics.
func (s *runner) checkAndDeleteTopics(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, roundTimeout, fmt.Errorf("final checks took more than %v", roundTimeout))
	defer cancel()
	if err := s.job.CheckTopics(ctx); err != nil {
		return err
	}
	if err := s.job.AwaitPurged(ctx, s.checkAlive); err != nil {
		return err
	}
	if err := s.apps[0].Close(); err != nil {
		return err
	}
	left, updates, problems, err := s.job.CheckChangelog(ctx)
	if err != nil {
		return err
	}
	s.totals.left, s.totals.updates = s.totals.left+left, s.totals.updates+updates
	fmt.Printf("%s: the changelog holds %d of %d updates, the last of each word among them\n", s.job.ID, left, updates)
	if err := s.recordViolations(s.job.ID, problems); err != nil {
		return err
	}
	return s.job.Delete(ctx)
}

// finishJob stops the application, so that the next round starts a new one.
func (s *runner) finishJob(ctx context.Context) error {
	if s.mode != streams.Flink {
		if err := s.checkAndDeleteTopics(ctx); err != nil {
			return err
		}
	}
	if err := s.apps[0].KillIfRunning(); err != nil {
		return err
	}
	s.words, s.duplicates = s.totals.words, s.totals.duplicates
	s.job.Close()
	s.job = nil
	return nil
}

// finish stops the application and the server.
func (s *runner) finish() error {
	var err error
	if s.job != nil {
		// The run failed or was interrupted, so skip the graceful close.
		for _, app := range s.apps {
			err = errors.Join(err, app.KillIfRunning())
		}
		s.job.Close()
	}
	if s.server != nil {
		err = errors.Join(err, s.server.Stop())
	}
	return err
}
