package tiered

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
)

// consumer returns the command line of a client that prints the first n values of the topic. Apart from the isolation
// level and the position, its settings are the defaults.
type consumer func(bootstrap, isolation string, n int) []string

func javaConsumer(bootstrap, isolation string, n int) []string {
	return []string{
		"java", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", harness.KafkaJars() + "/*", "org.apache.kafka.tools.consumer.ConsoleConsumer",
		"--bootstrap-server", bootstrap, "--topic", topic, "--partition", "0", "--offset", "0",
		"--isolation-level", isolation, "--max-messages", fmt.Sprint(n),
	}
}

func librdkafkaConsumer(bootstrap, isolation string, n int) []string {
	return []string{
		"kcat", "-C", "-b", bootstrap, "-t", topic, "-p", "0", "-o", "0", "-X", "isolation.level=" + isolation,
		"-c", fmt.Sprint(n),
	}
}

var consumers = map[string]consumer{"java": javaConsumer, "librdkafka": librdkafkaConsumer}

// consume starts a consumer. The function that it returns waits for it, and checks that it has printed want. A consumer
// that resets its position moves to the end, and then fails by timeout.
func (c *cluster) consume(name, isolation string, want []string) (wait func()) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 90*time.Second)
	c.t.Cleanup(cancel)
	argv := consumers[name](c.Bootstrap(), isolation, len(want))
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	must(c.t, cmd.Start())
	return func() {
		c.t.Helper()
		err := cmd.Wait()
		got, same := slices.Collect(strings.Lines(stdout.String())), 0
		for same < min(len(got), len(want)) && got[same] == string(value(want[same]))+"\n" {
			same++
		}
		if err != nil || same != len(want) || same != len(got) {
			c.t.Errorf("%s, %s: got %d of %d records, the first %d as expected: %v\n%s",
				name, isolation, len(got), len(want), same, err, &stderr)
		}
	}
}

// consumeWithAll starts one consumer of each client library. See consume.
func (c *cluster) consumeWithAll(isolation string, want []string) (wait func()) {
	var waits []func()
	for name := range consumers {
		waits = append(waits, c.consume(name, isolation, want))
	}
	return func() {
		c.t.Helper()
		for _, wait := range waits {
			wait()
		}
	}
}

func TestClientsReadTransactionsFromStore(t *testing.T) {
	c := startCluster(t)
	aborter, committer := c.dial(kgo.TransactionalID("aborter")), c.dial(kgo.TransactionalID("committer"))
	var all, committed []string
	// Each round takes more than one segment, so the aborted transaction spans at least five objects.
	must(t, aborter.BeginTransaction())
	for round := range 5 {
		from, end := round*segmentRecords/2, (round+1)*segmentRecords/2
		aborted := c.produce(aborter, labels("aborted", from, end))
		must(t, committer.BeginTransaction())
		kept := c.produce(committer, labels("committed", from, end))
		must(t, committer.EndTransaction(t.Context(), kgo.TryCommit))
		all, committed = slices.Concat(all, aborted, kept), append(committed, kept...)
	}
	must(t, aborter.EndTransaction(t.Context(), kgo.TryAbort))
	// The same producer's next transaction must not be hidden by the aborted one.
	must(t, aborter.BeginTransaction())
	tail := c.produce(aborter, labels("later", 0, 10))
	must(t, aborter.EndTransaction(t.Context(), kgo.TryCommit))
	tail = append(tail, c.produce(c.kafka, labels("plain", 0, 3*segmentRecords))...)
	c.awaitTiered()

	c.consumeWithAll("read_committed", slices.Concat(committed, tail))()
	c.consumeWithAll("read_uncommitted", slices.Concat(all, tail))()
	if got, want := c.metric("felix_tier_downloaded_bytes_total"), len(all)*recordBytes; got < float64(want) {
		t.Errorf("%.0f bytes were read from the store, want at least %d", got, want)
	}
}

func TestConsumersAdvanceWithSlowStore(t *testing.T) {
	for name := range consumers { // separately, so that neither reads what the other has downloaded
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t)
			written := c.produce(c.kafka, labels("record", 0, 5*segmentRecords))
			c.awaitTiered()
			const delay = 2 * time.Second
			c.proxy.Delay(delay)
			start := time.Now()
			c.consume(name, "read_uncommitted", written)()
			if took := time.Since(start); took < delay {
				t.Errorf("the consumer finished after %v, so it did not read from the store", took)
			}
		})
	}
}

func TestConsumersAndUploadsSurviveOutage(t *testing.T) {
	c := startCluster(t)
	old := c.produce(c.kafka, labels("old", 0, 5*segmentRecords))
	c.awaitTiered()
	c.proxy.Cut()
	recent := labels("recent", 0, 5*segmentRecords)
	wait := c.consumeWithAll("read_uncommitted", slices.Concat(old, recent))
	c.produce(c.kafka, recent)

	tail := c.dial(kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(int64(len(old)))}}))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for read := 0; read < len(recent); {
		fetches := tail.PollFetches(ctx)
		must(t, fetches.Err())
		read += fetches.NumRecords()
	}
	// This is long enough for a JVM to start and to retry several times.
	await(t, "a long upload lag", func() bool { return c.metric("felix_tier_upload_lag_seconds") >= 10 })
	if c.metric("felix_tier_cache_misses_total") == 0 {
		t.Error("no consumer tried to read from the store during the outage")
	}
	if start := c.localStart(); start > int64(len(old)) {
		t.Errorf("the local start rose to %d during the outage, which began at offset %d", start, len(old))
	}

	c.proxy.Restore()
	wait()
	c.awaitTiered()
}

func TestDeletingTopicDeletesObjects(t *testing.T) {
	c := startCluster(t)
	c.produce(c.kafka, labels("record", 0, 5*segmentRecords))
	c.awaitTiered()
	if names := c.objects(); len(names) < 3 {
		t.Fatalf("too few objects before the deletion: %q", names)
	}
	_, err := c.admin.DeleteTopic(t.Context(), topic)
	must(t, err)
	await(t, "the objects to be deleted", func() bool { return len(c.objects()) == 0 })
}
