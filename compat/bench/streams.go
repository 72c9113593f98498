package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

const (
	streamsTasks = 4
	streamsID    = "probe"
	// Probe.java derives these names from the application ID.
	streamsInput, streamsOutput = streamsID + "-input", streamsID + "-output"
	probeInterval               = 50 * time.Millisecond
	// A task counts as running if it has processed a probe that is at most probeMaxAge old.
	probeMaxAge = time.Second
)

// streamsGroups measures how soon a Kafka Streams application with group.protocol=streams processes records again.
func (b *bench) streamsGroups(ctx context.Context) {
	production := felixVariant
	production.Env = []string{"FELIX_KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=3000"}
	development := felixVariant.named("felix, no initial delay")
	s := b.compareStreams(ctx, "first-start", "Time until all tasks run on the first instance. Both servers delay "+
		"the first assignment by 3 s, except Felix in development mode.",
		[]variant{kafkaVariant, production, development}, measureStreamsStart, "first start s")
	if s != nil {
		s.Compare(development.name, "kafka", report.Lower("first start without the delay", "first start s"))
	}

	both := []variant{kafkaVariant, felixVariant}
	b.compareStreams(ctx, "recovery", "Time until all tasks run on the intended instances, after a second one "+
		"starts, gets SIGTERM or gets SIGKILL.", both, measureStreamsRecovery,
		"new instance s", "clean stop s", "kill s")

	megabytes := pick(b, 20, 1000)
	b.compareStreams(ctx, "restart-1GB", "One of two instances with 1 GB of state each gets SIGTERM or SIGKILL, and "+
		"starts again on the same directory as soon as it has exited. Time until all tasks run, and until each "+
		"instance runs two.", both,
		func(ctx context.Context, app *streamsApp) (report.Figures, error) {
			return measureStreamsRestart(ctx, app, megabytes)
		}, "clean restart s", "clean restart, balanced s", "kill and restart s", "kill and restart, balanced s")
}

// compareStreams runs a scenario in which each trial has a new server and application.
func (b *bench) compareStreams(
	ctx context.Context, name, workload string, variants []variant,
	run func(context.Context, *streamsApp) (report.Figures, error), columns ...string,
) *report.Scenario {
	s := b.newScenario("streams", name, workload+" One node, Kafka Streams 4.4, four stateful tasks without "+
		"standbys. Each time includes the start of the JVM, if there is one.", columns...)
	if s == nil {
		return nil
	}
	b.compare(ctx, s, comparison{
		variants: variants, noProfile: true,
		setUp: b.coldTrials(func(ctx context.Context, v variant) (report.Figures, error) {
			app, err := b.newStreamsApp(ctx, v)
			if err != nil {
				return nil, err
			}
			return run(ctx, app)
		}),
	})
	for _, column := range columns {
		s.Compare("felix", "kafka", report.Lower(strings.TrimSuffix(column, " s"), column))
	}
	return s
}

func measureStreamsStart(ctx context.Context, app *streamsApp) (report.Figures, error) {
	running, _, err := app.measure(ctx, func() error { return app.start(0) }, 0)
	return report.Figures{"first start s": running.Seconds()}, err
}

func measureStreamsRecovery(ctx context.Context, app *streamsApp) (report.Figures, error) {
	f := report.Figures{}
	for _, step := range []struct {
		column string // empty for a step that only prepares the next
		event  func() error
		tasks  int // of the second instance afterwards
	}{
		{"", func() error { return app.start(0) }, 0},
		{"new instance s", func() error { return app.start(1) }, streamsTasks / 2},
		{"clean stop s", func() error { return app.stop(1) }, 0},
		{"", func() error { return app.start(1) }, streamsTasks / 2},
		{"kill s", func() error { return app.kill(1) }, 0},
	} {
		_, balanced, err := app.measure(ctx, step.event, step.tasks)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", step.column, err)
		}
		f[step.column] = balanced.Seconds()
	}
	delete(f, "")
	return f, nil
}

func measureStreamsRestart(ctx context.Context, app *streamsApp, megabytes int) (report.Figures, error) {
	_, _, err := app.measure(ctx, func() error { return errors.Join(app.start(0), app.start(1)) }, streamsTasks/2)
	if err == nil {
		err = app.fill(ctx, 2*megabytes)
	}
	if err != nil {
		return nil, err
	}
	f := report.Figures{}
	for _, step := range []struct {
		name string
		end  func(int) error
	}{{"kill and restart", app.kill}, {"clean restart", app.stop}} {
		restart := func() error { return errors.Join(step.end(1), app.start(1)) }
		resumed, balanced, err := app.measure(ctx, restart, streamsTasks/2)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", step.name, err)
		}
		f[step.name+" s"], f[step.name+", balanced s"] = resumed.Seconds(), balanced.Seconds()
	}
	return f, nil
}

// streamsApp runs two instances of Probe.java, and sends probes through each task to see where it runs.
type streamsApp struct {
	dir, addr string
	client    *kgo.Client
	instances [2]*harness.Process // nil while stopped

	mu     sync.Mutex
	latest [streamsTasks]processedProbe
}

// processedProbe is a probe that has reached the output.
type processedProbe struct {
	sent     time.Time
	instance string // see instanceName
}

// newStreamsApp starts a server and the probes, which last until the end of the current scope.
func (b *bench) newStreamsApp(ctx context.Context, v variant) (*streamsApp, error) {
	v.DefaultRetention = true
	srv, err := b.start(ctx, v.Config)
	if err != nil {
		return nil, err
	}
	app := &streamsApp{addr: srv.Addr}
	if app.dir, err = b.scratchDir(server.Kind(streamsID)); err != nil {
		return nil, err
	}
	if err := b.compileProbe(ctx, app.dir); err != nil {
		return nil, err
	}
	app.client, err = kgo.NewClient(kgo.SeedBrokers(srv.Addr), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0), kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		return nil, err
	}
	var probes sync.WaitGroup
	b.cleanup(func() error {
		probes.Wait()
		app.client.Close()
		return errors.Join(app.kill(0), app.kill(1))
	})
	admin := kadm.NewClient(app.client)
	created, err := admin.CreateTopics(ctx, streamsTasks, 1, nil, streamsInput, streamsOutput)
	// The commit keeps the start of the coordinator out of the first measurement.
	_, commitErr := admin.CommitOffsets(ctx, "other", kadm.Offsets{streamsInput: {0: {Topic: streamsInput}}})
	if err := errors.Join(err, created.Error(), commitErr); err != nil {
		return nil, err
	}
	app.client.AddConsumeTopics(streamsOutput)
	probes.Go(func() { app.sendProbes(ctx) })
	probes.Go(func() { app.receiveProbes(ctx) })
	return app, nil
}

func (b *bench) compileProbe(ctx context.Context, dir string) error {
	if err := errors.Join(b.in.FetchKafka(ctx), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	source := filepath.Join(b.in.CompatDir, "streams/java/io/felixlog/compat/streams/Probe.java")
	out, err := exec.CommandContext(ctx, "javac", "-cp", harness.KafkaJars()+"/*", "-d", dir, source).CombinedOutput()
	if err != nil {
		return fmt.Errorf("javac: %w: %s", err, out)
	}
	return nil
}

func (a *streamsApp) sendProbes(ctx context.Context) {
	for harness.Sleep(ctx, probeInterval) == nil {
		for task := range int32(streamsTasks) {
			value := fmt.Append(nil, task, time.Now().UnixNano())
			a.client.Produce(ctx, &kgo.Record{Topic: streamsInput, Partition: task, Value: value}, nil)
		}
	}
}

func (a *streamsApp) receiveProbes(ctx context.Context) {
	for ctx.Err() == nil {
		for _, r := range a.client.PollFetches(ctx).Records() {
			var task, sent int64
			if _, err := fmt.Sscan(string(r.Value), &task, &sent); err != nil {
				continue
			}
			a.mu.Lock()
			if probe := (processedProbe{time.Unix(0, sent), string(r.Key)}); probe.sent.After(a.latest[task].sent) {
				a.latest[task] = probe
			}
			a.mu.Unlock()
		}
	}
}

func (a *streamsApp) start(i int) (err error) {
	dir := filepath.Join(a.dir, strconv.Itoa(i))
	a.instances[i], err = harness.StartProcess(dir+".log", "java", "-Xmx512m", "-Djava.io.tmpdir="+a.dir,
		"-Dorg.slf4j.simpleLogger.showDateTime=true", "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
		"-cp", a.dir+":"+harness.KafkaJars()+"/*", "io.felixlog.compat.streams.Probe",
		a.addr, streamsID, dir, rand.N(time.Hour).String())
	return err
}

// instanceName returns the name of a running instance, which differs for each run, or "".
func (a *streamsApp) instanceName(i int) string {
	if a.instances[i] == nil {
		return ""
	}
	argv := a.instances[i].Argv
	return argv[len(argv)-1]
}

func (a *streamsApp) stop(i int) error {
	_, err := a.instances[i].Stop()
	a.instances[i] = nil
	return err
}

func (a *streamsApp) kill(i int) (err error) {
	if a.instances[i] != nil {
		err, a.instances[i] = a.instances[i].Kill(), nil
	}
	return err
}

// runningTasks returns how many tasks each instance is running.
func (a *streamsApp) runningTasks(since time.Time) (counts [2]int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, probe := range a.latest {
		for i := range counts {
			if probe.instance == a.instanceName(i) && probe.sent.After(since) && time.Since(probe.sent) < probeMaxAge {
				counts[i]++
			}
		}
	}
	return counts
}

// await polls done until it returns true or an instance exits.
func (a *streamsApp) await(ctx context.Context, interval time.Duration, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, clusterTimeout)
	defer cancel()
	for !done() {
		err := harness.Sleep(ctx, interval)
		for _, p := range a.instances {
			if p != nil {
				err = errors.Join(err, p.CheckAlive())
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// measure causes an event. It returns the time until all tasks run, and until the second instance also has the given
// number of them.
func (a *streamsApp) measure(
	ctx context.Context, event func() error, tasksOfSecond int,
) (resumed, balanced time.Duration, err error) {
	// Felix's heartbeats are faster for two seconds after a change. The random part spans Kafka's heartbeat interval.
	if err := harness.Sleep(ctx, 2500*time.Millisecond+rand.N(5*time.Second)); err != nil {
		return 0, 0, err
	}
	began := time.Now()
	if err := event(); err != nil {
		return 0, 0, err
	}
	err = a.await(ctx, 10*time.Millisecond, func() bool {
		counts := a.runningTasks(began)
		if counts[0]+counts[1] < streamsTasks {
			return false
		}
		balanced = time.Since(began)
		if resumed == 0 {
			resumed = balanced
		}
		return counts[1] == tasksOfSecond
	})
	return resumed, balanced, err
}

// fill spreads state over the tasks, and waits until it is committed.
func (a *streamsApp) fill(ctx context.Context, megabytes int) error {
	records := make([]*kgo.Record, megabytes)
	for i := range records {
		records[i] = &kgo.Record{Topic: streamsInput, Partition: int32(i % streamsTasks), Key: fmt.Append(nil, i)}
	}
	if err := a.client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	err := a.await(ctx, time.Second, func() bool {
		offsets, err := kadm.NewClient(a.client).FetchOffsets(ctx, streamsID)
		for _, r := range records[megabytes-streamsTasks:] {
			if committed, _ := offsets.Lookup(r.Topic, r.Partition); err != nil || committed.At <= r.Offset {
				return false
			}
		}
		return true
	})
	syncDisks()
	return err
}
