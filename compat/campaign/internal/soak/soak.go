package soak

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

const (
	loadTopic        = "campaign.soak"
	roundTripTopic   = "campaign.soak-trips"
	soakPartitions   = 8
	recordsPerSecond = 25 // per producer
	recordBytes      = 2000
	// retentionBytes is small enough to be reached during the warm-up, after which file and memory usage are stable.
	retentionBytes = 1 << 20
	segmentBytes   = 1 << 20
	// readInterval is how often the log is verified. It is short enough that retention deletes no unread records.
	readInterval   = 20 * time.Second
	sampleInterval = 2 * time.Second
	// outageGrace is how long client errors are tolerated after the server starts.
	outageGrace = 20 * time.Second
)

// runner holds the state of one run of the campaign.
type runner struct {
	o         campaign.Options
	dir       string
	check     *campaign.Checker // checks the producers' records and collects all violations
	server    harness.Server
	addr      string // server address, constant across restarts
	producers *campaign.Producers
	counts    counters
	acks      int64
	kills     int
	stops     int
	result    measurements

	mu               sync.Mutex
	down             bool
	readyAt          time.Time
	sessionsByClient map[string]int // group sessions that received records in the current phase
	tripsByClient    map[string]int // round trips in the current phase
}

// Run runs a mixed workload for o.Rounds minutes. An interrupted run cannot be resumed.
func Run(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	s := &runner{
		o: o, dir: filepath.Join(o.Out, fmt.Sprintf("soak-%d", o.Seed)), check: campaign.NewChecker(),
		sessionsByClient: map[string]int{}, tripsByClient: map[string]int{},
	}
	began := time.Now()
	err := s.open(ctx)
	if err == nil {
		err = s.run(ctx)
	}
	took := time.Since(began)
	if err == nil {
		for _, problem := range s.result.problems() {
			s.check.Failf("%s", problem)
		}
	}
	err = errors.Join(err, s.finish(ctx, err == nil))
	v := campaign.Result{Violations: s.check.Failures()}
	n := &s.counts
	v.Summary = fmt.Sprintf("%v, %d Kafka clients, %d clean restarts, %d kills, %d acknowledged at %.0f/s, "+
		"%d round trips (%d failed in an outage, %d read retries), "+
		"%d group memberships (%d crashes, %d ended in an outage), "+
		"%d topics created, %d deleted (%d failed in an outage); %s",
		took.Round(time.Second), len(clientSpecs), s.stops, s.kills, s.acks, s.result.rate, n.trips.Load(),
		n.tripsInOutage.Load(), n.readRetries.Load(),
		n.sessions.Load(), n.crashes.Load(), n.sessionsInOutage.Load(), n.topics.Load(), n.deleted.Load(),
		n.inOutage.Load(), s.result)
	if ctx.Err() == nil && err == nil && len(v.Violations) == 0 {
		return v, os.RemoveAll(s.dir)
	}
	fmt.Println("data directory and log are kept in", s.dir)
	return v, err
}

// open starts the server, creates the topics and starts the producers.
func (s *runner) open(ctx context.Context) error {
	if err := errors.Join(os.RemoveAll(s.dir), os.MkdirAll(s.dir, 0o755)); err != nil {
		return err
	}
	var openers []func(context.Context) (*driver.Client, error)
	for _, c := range clientSpecs {
		if c.continuous {
			openers = append(openers, c.open)
		} else {
			s.result.tripClients = append(s.result.tripClients, c.name)
		}
		if c.member {
			s.result.members = append(s.result.members, c.name)
		}
	}
	s.result.rate = float64(len(openers) * recordsPerSecond)
	var err error
	if s.producers, err = campaign.OpenProducers(ctx, openers...); err != nil {
		return err
	}
	var env []string
	if s.o.Fsync != "" {
		env = append(env, "FELIX_DURABLE_FSYNC_MODE="+s.o.Fsync)
	}
	s.server, err = harness.NewFelix(harness.Options{Dir: s.dir, Security: harness.Development, FelixEnv: env})
	if err != nil {
		return err
	}
	if err := s.server.Start(ctx); err != nil {
		return err
	}
	s.setDown(false)
	s.addr = s.server.Addr()
	topics := map[string]int32{loadTopic: soakPartitions, roundTripTopic: int32(len(clientSpecs))}
	for _, transport := range nativeTransports {
		topics[nativeName(transport)] = 1
		s.result.tripClients = append(s.result.tripClients, nativeName(transport))
	}
	for topic, partitions := range topics {
		err := campaign.CreateTopicWithConfig(ctx, s.addr, topic, partitions, map[string]*string{
			"retention.bytes": kadm.StringPtr(strconv.Itoa(retentionBytes)),
			"segment.bytes":   kadm.StringPtr(strconv.Itoa(segmentBytes)),
		})
		if err != nil {
			return err
		}
	}
	fmt.Printf("%d minutes, seed %d: %d Kafka clients, producers at %d records/s of %d bytes, in %s\n",
		s.o.Rounds, s.o.Seed, len(clientSpecs), recordsPerSecond, recordBytes, s.dir)
	return s.producers.Start(ctx, s.addr, loadTopic, soakPartitions, 1, recordsPerSecond, recordBytes, s.check)
}

// run starts the workers, runs all phases and stops the workers.
func (s *runner) run(ctx context.Context) error {
	stop, end := context.WithCancel(ctx)
	defer end()
	var (
		wg   sync.WaitGroup
		mu   sync.Mutex
		errs []error
	)
	work := func(name string, f func() error) {
		wg.Go(func() {
			if err := f(); err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, fmt.Errorf("%s: %w", name, err))
			}
		})
	}
	for i, c := range clientSpecs {
		if !c.continuous {
			work(c.name, func() error { return s.roundTripLoop(ctx, stop, c, int32(i)) })
		}
		if c.member {
			work(c.name+"'s member",
				func() error { return s.memberLoop(ctx, stop, c, rand.New(rand.NewPCG(s.o.Seed, uint64(i)))) })
		}
	}
	for _, transport := range nativeTransports {
		config := s.nativeConfig(transport)
		work(nativeName(transport), func() error { return s.nativeLoop(ctx, stop, config) })
	}
	work("topics", func() error {
		return s.topicLoop(ctx, stop,
			rand.New(rand.NewPCG(s.o.Seed, uint64(len(clientSpecs)))))
	})
	err := s.runPhases(ctx)
	end()
	wg.Wait()
	if err == nil {
		err = errors.Join(s.drain(ctx), awaitClientGoroutines(ctx))
	}
	return errors.Join(append(errs, err)...)
}

// runPhases runs all phases, with a graceful restart after the first and a kill after the second.
func (s *runner) runPhases(ctx context.Context) error {
	each := time.Duration(s.o.Rounds) * time.Minute / phaseCount
	for phase := range phaseCount {
		if err := s.runPhase(ctx, phase, each); err != nil {
			return fmt.Errorf("phase %d: %w", phase+1, err)
		}
		if len(s.check.Failures()) > 0 {
			return nil // stop at the first violation
		}
		if phase == phaseCount-1 {
			return nil
		}
		if err := s.restart(ctx, phase%2 == 1); err != nil {
			return err
		}
	}
	return nil
}

// runPhase samples resource usage and verifies the log for the given time. Warm-up samples are only printed.
func (s *runner) runPhase(ctx context.Context, phase int, length time.Duration) error {
	began := time.Now()
	warm := began.Add(min(warmUp, length/3))
	l := phaseStats{}
	read := began.Add(readInterval)
	tick := time.NewTicker(sampleInterval)
	defer tick.Stop()
	for time.Since(began) < length {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if err := campaign.CheckAlive(s.server); err != nil {
			return err
		}
		sample, err := s.sample(ctx)
		if err != nil {
			return err
		}
		if sample.at.After(warm) {
			l.samples = append(l.samples, sample)
		}
		if sample.at.After(read) {
			read = sample.at.Add(readInterval)
			if err := s.read(ctx); err != nil {
				return err
			}
			fmt.Printf("phase %d, %v: resident %.0f MiB, heap %.0f MiB, %.0f goroutines, %.0f descriptors, "+
				"%d acknowledged, %d round trips, %d memberships, %d topics\n",
				phase+1, time.Since(began).Round(time.Second), sample.Resident/(1<<20), sample.Heap/(1<<20),
				sample.Goroutines, sample.Descriptors, sample.acks,
				s.counts.trips.Load(), s.counts.sessions.Load(), s.counts.topics.Load())
			if len(s.check.Failures()) > 0 {
				return nil
			}
		}
	}
	s.mu.Lock()
	l.members, s.sessionsByClient = s.sessionsByClient, map[string]int{}
	l.trips, s.tripsByClient = s.tripsByClient, map[string]int{}
	s.mu.Unlock()
	s.result.phases = append(s.result.phases, l)
	return nil
}

// restart stops or kills the server, starts it, and waits for the producers to resume.
func (s *runner) restart(ctx context.Context, kill bool) error {
	s.setDown(true)
	if kill {
		if err := s.server.Kill(); err != nil {
			return err
		}
		s.kills++
	} else {
		if err := campaign.StopCleanly(s.server); err != nil {
			return err
		}
		s.stops++
	}
	startCtx, cancel := context.WithTimeout(ctx, campaign.StartTimeout)
	defer cancel()
	if err := s.server.Restart(startCtx); err != nil {
		return fmt.Errorf("restart: %w", err)
	}
	s.setDown(false)
	return s.producers.AwaitProgress(ctx, s.producers.AckCounts(), campaign.ProgressTimeout)
}

// setDown records that a planned server outage has begun or ended.
func (s *runner) setDown(down bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down, s.readyAt = down, time.Now()
}

// inOutage reports whether an operation that started at began overlapped a restart or its grace period.
func (s *runner) inOutage(began time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The grace period also applies to the first start.
	return s.down || began.Before(s.readyAt.Add(outageGrace))
}

// countSession counts a group session in which the client received records.
func (s *runner) countSession(client string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sessionsByClient[client]++
}

// countTrip counts a successful round trip.
func (s *runner) countTrip(client string) {
	s.counts.trips.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tripsByClient[client]++
}

// read verifies the records produced since the previous call.
func (s *runner) read(ctx context.Context) error {
	return campaign.CheckNewRecords(ctx, s.addr, loadTopic, s.check)
}

// drain stops the producers and verifies the remaining records.
func (s *runner) drain(ctx context.Context) error {
	sent, err := s.producers.Stop()
	if err != nil {
		return err
	}
	if err := s.read(ctx); err != nil {
		return err
	}
	for name, counts := range sent {
		s.check.CheckComplete(name, counts)
	}
	return nil
}

// finish stops the clients and the server. If the campaign passed, it also checks that the shutdown was clean.
func (s *runner) finish(ctx context.Context, passed bool) error {
	s.acks, _ = s.check.TakeCounts()
	var err error
	if s.server != nil {
		err = s.server.Stop()
		if passed && err == nil && s.o.Verify {
			s.check.CheckCleanShutdown(ctx, s.server)
		}
	}
	if s.producers != nil {
		err = errors.Join(err, s.producers.CloseIfIdle())
	}
	return err
}

// sample returns the server's resource usage and the current acknowledgement count.
func (s *runner) sample(ctx context.Context) (usageSample, error) {
	out := usageSample{at: time.Now()}
	var err error
	if out.Usage, err = campaign.ReadUsage(ctx, s.server); err != nil {
		return out, err
	}
	for _, n := range s.producers.AckCounts() {
		out.acks += n
	}
	return out, nil
}
