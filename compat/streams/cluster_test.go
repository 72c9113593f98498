package streams

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

// clusterPartitions gives each node a partition to lead.
const clusterPartitions = 3

// clusterTest runs a job on three nodes with the settings of `make cluster`. Retention runs once a minute there.
type clusterTest struct {
	*testing.T
	cluster *harness.Cluster
	job     *Job
	random  *rand.Rand
}

func newClusterTest(t *testing.T, mode Mode) clusterTest {
	t.Parallel()
	kind := harness.Felix
	if os.Getenv("PEER") == string(harness.Kafka) {
		kind = harness.Kafka
	}
	c := clusterTest{T: t, random: rand.New(rand.NewPCG(1, 1))}
	var err error
	c.cluster, err = harness.StartCluster(t.Context(), kind, harness.ClusterOptions{KafkaProperties: map[string]string{
		"log.retention.check.interval.ms": "1000", "leader.imbalance.check.interval.seconds": "2",
	}})
	c.must(err)
	t.Cleanup(func() { c.must(c.cluster.Stop()) })
	c.job, err = NewJob(t.Context(), c.cluster.Bootstrap(), "words", clusterPartitions, mode)
	c.must(err)
	t.Cleanup(c.job.Close)
	return c
}

func (c clusterTest) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// context limits one step.
func (c clusterTest) context() context.Context {
	ctx, cancel := context.WithTimeout(c.Context(), verifyTimeout)
	c.Cleanup(cancel)
	return ctx
}

func (c clusterTest) await(ctx context.Context, check func() error) error {
	return c.job.retry(ctx, func() error { return c.cluster.Each((*harness.Node).CheckAlive) }, check)
}

// newApp returns an unstarted instance that is killed when the test ends.
func (c clusterTest) newApp(settings ...string) *App {
	app := NewApp(c.job, AppOptions{Dir: c.TempDir(), Settings: settings})
	c.Cleanup(func() {
		if c.Failed() && app.child != nil {
			c.Log(app.child.LogTail())
		}
		c.must(app.KillIfRunning())
	})
	return app
}

// start starts the instances and waits until they are running.
func (c clusterTest) start(apps ...*App) {
	c.Helper()
	for _, app := range apps {
		c.must(app.Start())
	}
	for _, app := range apps {
		c.must(app.AwaitRunning(c.context()))
	}
}

// verify requires exact counts of all input so far.
func (c clusterTest) verify(step string, apps ...*App) {
	c.Helper()
	problems, _, err := c.job.Verify(c.context(), true, apps, func() (err error) {
		for _, app := range apps {
			err = errors.Join(err, app.CheckAlive())
		}
		return err
	})
	if err != nil || len(problems) > 0 {
		c.Fatalf("%s: %v %q", step, err, problems)
	}
}

// restartNodes restarts one node after the other, and waits for all replicas to be in sync after each.
func (c clusterTest) restartNodes(ctx context.Context) error {
	for _, n := range c.cluster.Nodes {
		if err := n.Restart(ctx); err != nil {
			return err
		}
		err := c.await(ctx, func() error {
			m, err := c.job.adm.Metadata(ctx)
			m.Topics.EachPartition(func(p kadm.PartitionDetail) {
				if len(p.ISR) < len(c.cluster.Nodes) || p.Leader != p.Replicas[0] {
					err = fmt.Errorf("unhealthy partition: %+v", p)
				}
			})
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// feed writes one batch of lines.
func (c clusterTest) feed() {
	c.Helper()
	c.must(c.job.Feed(c.context(), c.random, testLines, testRate))
}

// feedWhileRestarting writes batches of lines for as long as a rolling restart takes, and returns their number.
func (c clusterTest) feedWhileRestarting() (batches int) {
	c.Helper()
	ctx, restarted := c.context(), make(chan error, 1)
	go func() { restarted <- c.restartNodes(ctx) }()
	var err error
	for ; err == nil && len(restarted) == 0; batches++ {
		err = c.job.Feed(ctx, c.random, testLines, testRate)
	}
	c.must(errors.Join(err, <-restarted))
	return batches
}

// expire lets retention delete all records of topic.
func (c clusterTest) expire(topic string) {
	c.Helper()
	ctx := c.context()
	setRetention := func(ms string) {
		responses, err := c.job.adm.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: "retention.ms", Value: &ms}}, topic)
		c.must(err)
		c.must(responses[0].Err)
	}
	setRetention("1000")
	c.must(c.await(ctx, func() error {
		starts, startErr := c.job.adm.ListStartOffsets(ctx, topic)
		ends, endErr := c.job.adm.ListEndOffsets(ctx, topic)
		err := errors.Join(startErr, endErr, starts.Error(), ends.Error())
		for p, end := range ends[topic] {
			if start := starts[topic][p].Offset; start < end.Offset {
				err = fmt.Errorf("partition %d of %s still has offsets %d to %d", p, topic, start, end.Offset-1)
			}
		}
		return err
	}))
	setRetention("-1")
}

// Spark and other batch readers compute a range from the end offsets, and fail if an offset in it has no record.
func TestJavaConsumerReadsConsecutiveOffsetsToTheEnd(t *testing.T) {
	c := newClusterTest(t, AtLeastOnce)
	java, err := driver.Java(t.Context())
	c.must(err)
	t.Cleanup(func() { c.must(java.Close()) })
	const perBatch = testLines / clusterPartitions
	// wantBatches requires that a consumer that starts at batch from reaches the end exactly after batch to-1.
	wantBatches := func(from, to int) {
		t.Helper()
		for p := range int32(clusterPartitions) {
			next := int64(from * perBatch)
			res, err := java.Call(c.context(), agent.Request{
				Op: agent.OpConsume, Bootstrap: c.cluster.Bootstrap(), Topic: c.job.inputTopic(),
				Assign: []int32{p}, From: next,
			})
			c.must(err)
			for _, r := range res.Records {
				if r.Offset != next {
					t.Fatalf("partition %d: got offset %d, want %d", p, r.Offset, next)
				}
				next++
			}
			if want := int64(to * perBatch); next != want {
				t.Fatalf("partition %d: the records end at offset %d, want %d", p, next, want)
			}
		}
	}
	c.feed()
	batches := 1 + c.feedWhileRestarting()
	wantBatches(0, batches)

	c.must(c.restartNodes(c.context()))
	c.expire(c.job.inputTopic())
	wantBatches(batches, batches)
	wantBatches(batches, batches+c.feedWhileRestarting())
}

// Kafka Streams restores a store by reading its changelog up to the end offset. Retention deletes from the changelog of
// a windowed store, so the application must also start when the changelog is empty.
func TestWindowedStoreSurvivesRestartsAndRetention(t *testing.T) {
	c := newClusterTest(t, AtLeastOnce)
	// All records fall into one window, so the expected counts are the same as without windows.
	app := c.newApp("window.days=36500")
	c.start(app)
	c.feedWhileRestarting()
	c.verify("rolling restart", app)

	c.must(errors.Join(app.Close(), app.Wipe(), c.restartNodes(c.context())))
	c.start(app)
	c.feed()
	c.verify("restore from the changelog", app)

	c.must(errors.Join(app.Close(), c.restartNodes(c.context())))
	c.expire(c.job.changelogTopic())
	c.start(app)
	c.feed()
	c.verify("empty changelog", app)
}
