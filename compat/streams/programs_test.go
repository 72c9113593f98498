package streams

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

// These tests run the programs of Apache Kafka's system tests with the Streams protocol. They follow the
// scenarios in tests/kafkatest/tests/streams.

// program is a restartable class of the package org.apache.kafka.streams.tests.
type program struct {
	c     clusterTest
	class string
	dir   string
	args  []string
	child *harness.Process
}

func (c clusterTest) newProgram(class string) *program {
	p := &program{c: c, class: class, dir: c.TempDir()}
	c.Cleanup(func() {
		if p.child == nil {
			return
		}
		if c.Failed() {
			c.Log(class, p.child.LogTail())
		}
		p.kill()
	})
	return p
}

// withProperties adds a properties file with the settings to the arguments, followed by args.
func (p *program) withProperties(settings []string, args ...string) *program {
	file := filepath.Join(p.dir, "properties")
	lines := append([]string{streamsProtocol, "bootstrap.servers=" + p.c.job.addr, "state.dir=" + p.dir}, settings...)
	p.c.must(os.WriteFile(file, []byte(strings.Join(lines, "\n")), 0o600))
	p.args = append([]string{file}, args...)
	return p
}

// start runs the program with an empty log.
func (p *program) start() *program {
	p.c.Helper()
	jars, log := harness.KafkaJars(), filepath.Join(p.dir, "log")
	p.c.must(os.RemoveAll(log))
	var err error
	p.child, err = harness.StartProcess(log, slices.Concat([]string{"java"}, driver.JVMFlags(), []string{
		"-Xmx256m", "-cp", jars + "/*:" + jars + "/streams-tests/*", "-Djava.io.tmpdir=" + p.dir,
		"-Dorg.slf4j.simpleLogger.log.org.apache.kafka.streams.tests=info",
		"org.apache.kafka.streams.tests." + p.class,
	}, p.args)...)
	p.c.must(err)
	return p
}

func (p *program) stop() {
	p.c.Helper()
	p.child.StopTimeout = verifyTimeout
	_, err := p.child.Stop()
	p.c.must(err)
}

func (p *program) kill() { p.c.must(p.child.Kill()) }

// matches returns the matches of pattern in the output of the latest run.
func (p *program) matches(pattern string) []string {
	out, err := os.ReadFile(p.child.LogPath)
	p.c.must(err)
	return regexp.MustCompile("(?m)"+pattern).FindAllString(string(out), -1)
}

// await waits until the output of the latest run matches pattern.
func (p *program) await(pattern string) {
	p.c.Helper()
	var exit error
	p.c.must(p.c.job.retry(p.c.context(), func() error { return exit }, func() error {
		exit = p.child.CheckAlive()
		if len(p.matches(pattern)) == 0 {
			return fmt.Errorf("%s has not printed %q", p.class, pattern)
		}
		return nil
	}))
}

// newProgramTest returns a test of the application with the given ID.
func newProgramTest(t *testing.T, id string, topics map[string]int32) clusterTest {
	c := newClusterTest(t, AtLeastOnce)
	c.job.ID = id
	c.createTopics(topics)
	return c
}

// produce writes n records with distinct keys to each partition of topic.
func (c clusterTest) produce(topic string, partitions int32, n int, value string) {
	c.Helper()
	var records []*kgo.Record
	for p := range partitions {
		for i := range n {
			key := fmt.Append(nil, p, "-", i)
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Key: key, Value: []byte(value)})
		}
	}
	c.must(c.job.cl.ProduceSync(c.context(), records...).FirstErr())
}

// awaitValues waits until n keys have the given value in topic.
func (c clusterTest) awaitValues(topic string, n int, value string) {
	c.Helper()
	latest, next := map[string]string{}, map[int32]int64{}
	c.eventually(func() error {
		err := c.job.read(c.context(), topic, next, func(r *kgo.Record) { latest[string(r.Key)] = string(r.Value) })
		found := 0
		for _, v := range latest {
			if v == value {
				found++
			}
		}
		if found != n {
			return errors.Join(err, fmt.Errorf("%d keys of %s have the value %q, want %d", found, topic, value, n))
		}
		return nil
	})
}

// smokeTopics are fixed by StreamsSmokeTest.
const smokeTopics = "data echo fk max min min-raw min-suppressed dif sum sws-raw sws-suppressed cnt avg wcnt tagg"

func TestKafkaSmokeTest(t *testing.T) {
	// A kill would make at-least-once aggregates wrong.
	for mode, end := range map[Mode]func(*program){AtLeastOnce: (*program).stop, ExactlyOnce: (*program).kill} {
		t.Run(string(mode), func(t *testing.T) {
			topics := map[string]int32{}
			for topic := range strings.FieldsSeq(smokeTopics) {
				topics[topic] = clusterPartitions
			}
			c := newProgramTest(t, "SmokeTest", topics)
			if now := time.Now().UTC(); now.Add(10*time.Minute).Day() != now.Day() {
				t.Skip("the program aggregates by day, and midnight UTC is near")
			}
			settings := []string{
				"application.id=" + c.job.ID, "processing.guarantee=" + string(mode), "commit.interval.ms=1000",
			}
			start := func(command string) *program {
				return c.newProgram("StreamsSmokeTest").withProperties(settings, command).start()
			}
			const processing = "processed [0-9]+ records from topic=data"
			first := start("process")
			first.await("REBALANCING -> RUNNING")
			verifier := start("run")
			first.await(processing)
			second := start("process")
			second.await(processing)
			end(first)
			third := start("process")
			third.await("REBALANCING -> RUNNING")
			end(second)
			third.await(processing)
			verifier.await("^(SUCCESS|FAILURE)$")
			third.stop()
			failures := verifier.matches("^FAILURE$|.*-THAN-GENERATED")
			for _, p := range []*program{first, second, third} {
				failures = append(failures, p.matches(".*SMOKE-TEST-CLIENT-EXCEPTION.*")...)
			}
			if len(failures) > 0 {
				t.Errorf("the programs printed %q", failures)
			}
		})
	}
}

func TestKafkaRelationalSmokeTest(t *testing.T) {
	c := newProgramTest(t, "", map[string]int32{
		"in-article": 3, "in-comment": 5, "out-augmented-article": 3, "out-augmented-comment": 5,
	})
	start := func(mode string) *program {
		p := c.newProgram("RelationalSmokeTest")
		p.args = []string{mode, c.job.addr, filepath.Base(p.dir), string(ExactlyOnce), "streams", p.dir}
		return p.start()
	}
	const started = "Streams has started"
	first, second := start("application"), start("application")
	first.await(started)
	second.await(started)
	verifier := start("driver")
	c.eventually(func() error {
		ends, err := c.job.adm.ListCommittedOffsets(c.Context(), "out-augmented-article")
		if end, _ := ends.Lookup("out-augmented-article", 0); end.Offset <= 0 {
			return errors.Join(err, errors.New("no output"))
		}
		return nil
	})
	first.kill()
	start("application").await(started)
	second.stop()
	verifier.await("Smoke test complete: passed")
}

func TestKafkaStandbyReplicaTest(t *testing.T) {
	const tasks, keys = 6, 100
	c := newProgramTest(t, "standby", map[string]int32{"source": tasks, "sink-1": 1, "sink-2": 1})
	c.must(c.job.SetGroupConfig(c.context(), "streams.num.standby.replicas", "1"))
	configs := strings.Join(append(resilienceSettings(), "application.id="+c.job.ID, "sourceTopic=source",
		"sinkTopic1=sink-1", "sinkTopic2=sink-2"), ",")
	var all, running []*program
	for range 3 {
		all = append(all, c.newProgram("StreamsStandByReplicaTest").withProperties(nil, configs))
	}
	// The program prints its tasks at the end of each rebalance.
	reports := map[int]string{
		1: "ACTIVE_TASKS:6 STANDBY_TASKS:0",
		2: "ACTIVE_TASKS:3 STANDBY_TASKS:3",
		3: "ACTIVE_TASKS:2 STANDBY_TASKS:[1-3]",
	}
	// Each step starts the instance if it is stopped, and otherwise stops it.
	for step, i := range []int{0, 1, 2, 0, 1, 0, 1, 2, 0, 2, 0} {
		c.produce("source", tasks, keys, "x")
		printed := map[*program]int{}
		for _, p := range running {
			printed[p] = len(p.matches("^ACTIVE_TASKS.*"))
		}
		if at := slices.Index(running, all[i]); at >= 0 {
			all[i].stop()
			running = slices.Delete(running, at, at+1)
		} else {
			running = append(running, all[i].start())
		}
		want := regexp.MustCompile(reports[len(running)])
		for _, p := range running {
			c.eventually(func() error {
				if got := p.matches("^ACTIVE_TASKS.*")[printed[p]:]; !slices.ContainsFunc(got, want.MatchString) {
					return fmt.Errorf("step %d: an instance printed %q, want %s", step, got, want)
				}
				return nil
			})
		}
		c.awaitValues("sink-1", tasks*keys, strconv.Itoa(step+1))
		c.awaitValues("sink-2", tasks*keys, strconv.Itoa(step+1))
	}
}

func TestKafkaStaticMemberTest(t *testing.T) {
	const partitions, instances, threads = 18, 3, 3
	c := newProgramTest(t, "StaticMemberTestClient", map[string]int32{"input": partitions})
	var all []*program
	for i := range instances {
		all = append(all, c.newProgram("StaticMemberTestClient").withProperties([]string{
			fmt.Sprint("group.instance.id=instance-", i), fmt.Sprint("num.stream.threads=", threads),
			"input.topic=input", "persistent.process.id.store.enabled=true",
		}).start())
	}
	before := placement(c.awaitGroup("Stable", instances*threads))
	checkUnmoved := func(step string) {
		t.Helper()
		c.produce("input", partitions, 1, step)
		for _, p := range all {
			p.await("PROCESSED key=.* value=" + step)
		}
		if after := placement(c.awaitGroup("Stable", instances*threads)); !slices.Equal(after, before) {
			t.Fatalf("%s: got %q, want %q", step, after, before)
		}
	}
	checkUnmoved("start")
	for i, p := range all {
		p.stop()
		p.await("Static membership test closed")
		p.start()
		checkUnmoved(fmt.Sprint("restart-", i))
	}
	if c.cluster.Kind == harness.Felix { // Kafka rejects the successor until the session has expired
		all[0].kill()
		all[0].start()
		checkUnmoved("kill")
	}
}

// resilienceSettings returns the settings that the standby and resilience programs require.
func resilienceSettings() []string {
	return []string{
		"consumer.max.poll.interval.ms=50000", "producer.retries=2", "producer.request.timeout.ms=15000",
		"producer.max.block.ms=30000",
	}
}

func TestKafkaBrokerDownResilienceTest(t *testing.T) {
	const source, sink, keys = "streamsResilienceSource", "streamsResilienceSink", 100
	c := newProgramTest(t, "kafka-streams-resilience", map[string]int32{source: clusterPartitions, sink: 1})
	var all []*program
	for range clusterPartitions {
		all = append(all, c.newProgram("StreamsBrokerDownResilienceTest").withProperties(resilienceSettings()))
	}
	// outage stops all nodes during f. Afterwards, each of the given instances must process records.
	outage := func(step string, instances []*program, f func()) {
		t.Helper()
		c.must(c.cluster.Each((*harness.Node).Stop))
		f()
		ctx := c.context()
		c.must(c.cluster.Each(func(n *harness.Node) error { return n.Restart(ctx) }))
		c.awaitGroup("Stable", len(instances))
		c.produce(source, clusterPartitions, keys, step)
		for _, p := range instances {
			p.await("and value " + step)
		}
		c.awaitValues(sink, clusterPartitions*keys, step)
	}
	const unavailable = "Node may not be available"
	outage("down-at-start", all, func() {
		for _, p := range all {
			p.start().await(unavailable)
		}
	})
	outage("long-outage", all, func() {
		// The outage is longer than the session, the poll interval and all of the producer's retries.
		c.must(harness.Sleep(c.Context(), 70*time.Second))
	})
	outage("failover", all, func() {
		for _, p := range all {
			p.kill()
			p.start().await(unavailable)
		}
	})
	outage("scale-in", all[2:], func() {
		for _, p := range all[:2] {
			p.stop()
			p.await("Complete shutdown of streams resilience test app now")
		}
	})
}
