package slowlink

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// patientCluster follows the cluster guide's advice for slow links. A round trip on the full link can take half a
// second, so the default would cause elections at random.
var patientCluster = harness.ClusterOptions{FelixEnv: []string{"FELIX_LEADER_SUSPECT_AFTER_MS=3000"}}

// largeRecordBytes nearly fills a batch of the default maximum size.
const largeRecordBytes = 990_000

// nodes is a Felix cluster with a Kafka client that is not behind the slow link.
type nodes struct {
	*harness.Cluster
	t     *testing.T
	admin *kadm.Client
}

func startNodes(t *testing.T, o harness.ClusterOptions) *nodes {
	o.Dir = t.TempDir()
	c, err := harness.StartCluster(t.Context(), harness.Felix, o)
	must(t, err)
	t.Cleanup(func() { must(t, c.Stop()) })
	n := &nodes{Cluster: c, t: t}
	n.admin = kadm.NewClient(n.dial())
	return n
}

func (n *nodes) dial(opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(n.Addrs("kafka")...), kgo.MetadataMinAge(time.Second),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	must(n.t, err)
	n.t.Cleanup(c.Close)
	return c
}

// peerAddrs returns the peer addresses of the controllers.
func (n *nodes) peerAddrs() (addrs []string) {
	config, err := os.ReadFile(n.Nodes[0].Config)
	must(n.t, err)
	for _, match := range regexp.MustCompile(`node-\d@([\d.:]+)`).FindAllStringSubmatch(string(config), -1) {
		addrs = append(addrs, match[1])
	}
	return addrs
}

// write stores count large records in each of the first partitions of a topic.
func (n *nodes) write(topic string, partitions int32, count int) {
	n.t.Helper()
	producer := n.dial()
	defer time.AfterFunc(3*time.Minute, producer.Close).Stop() // a context does not end an idempotent write
	var records []*kgo.Record
	for p := range partitions {
		for range count {
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: incompressible(largeRecordBytes)})
		}
	}
	must(n.t, producer.ProduceSync(n.t.Context(), records...).FirstErr())
}

// awaitInSync waits until the first partition of a topic has the given number of replicas in sync.
func (n *nodes) awaitInSync(topic string, want int) {
	n.t.Helper()
	testutil.Within(n.t, 2*time.Minute, func() error {
		topics, err := n.admin.ListTopics(n.t.Context(), topic)
		if got := len(topics[topic].Partitions[0].ISR); err == nil && got != want {
			err = fmt.Errorf("%d replicas are in sync, want %d", got, want)
		}
		return err
	})
}

// addACLs adds about 400 KB to the metadata.
func (n *nodes) addACLs(round int) {
	n.t.Helper()
	var topics []string
	for i := range 1500 {
		topics = append(topics, fmt.Sprint(strings.Repeat("x", 230), round, "-", i))
	}
	token, err := os.ReadFile(n.DevFile("token"))
	must(n.t, err)
	login := plain.Auth{User: "default", Pass: strings.TrimSpace(string(token))}
	admin := kadm.NewClient(n.dial(kgo.SASL(login.AsMechanism())))
	acls := kadm.NewACLs().Allow("User:app").Topics(topics...).Operations(kadm.OpRead)
	results, err := admin.CreateACLs(n.t.Context(), acls.ResourcePatternType(kadm.ACLPatternLiteral))
	must(n.t, err)
	must(n.t, results[0].Err)
}

func TestReplicationOfLargeBatches(t *testing.T) {
	isolate(t, func() {
		n := startNodes(t, patientCluster)
		_, err := n.admin.CreateTopic(t.Context(), 1, 3, nil, "t")
		must(t, err)
		limit(t, n.peerAddrs()...)
		n.write("t", 1, 3)
		n.awaitInSync("t", 3)
	})
}

func TestFollowerCatchesUp(t *testing.T) {
	isolate(t, func() {
		n := startNodes(t, patientCluster)
		_, err := n.admin.CreateTopic(t.Context(), 1, 3, nil, "t")
		must(t, err)
		must(t, n.Nodes[2].Stop())
		n.write("t", 1, 4)
		n.awaitInSync("t", 2)
		limit(t, n.peerAddrs()...)
		must(t, n.Nodes[2].Restart(t.Context()))
		// A follower can count as in sync before it has the records, so measure its log.
		testutil.Within(t, 2*time.Minute, func() error {
			dirs, err := n.admin.DescribeAllLogDirs(t.Context(), kadm.TopicsSet{"t": {0: {}}})
			for broker, dir := range dirs {
				if dir.Size() < 4*largeRecordBytes {
					return fmt.Errorf("broker %d has only %d bytes", broker, dir.Size())
				}
			}
			return err
		})
	})
}

// Raft sends all the entries in one request, for which it sets a deadline of five seconds.
func TestControllerCatchesUp(t *testing.T) {
	isolate(t, func() {
		n := startNodes(t, patientCluster)
		must(t, n.Nodes[2].Stop())
		for round := range 8 {
			n.addACLs(round)
		}
		limit(t, n.peerAddrs()...)
		must(t, n.Nodes[2].Restart(t.Context()))
	})
}

// A call to the controller leader has a deadline of ten seconds.
func TestNewBrokerReceivesTheMetadata(t *testing.T) {
	isolate(t, func() {
		n := startNodes(t, patientCluster)
		for round := range 12 {
			n.addACLs(round)
		}
		limit(t, n.peerAddrs()...)
		must(t, n.AddBrokers(t.Context(), 1))
	})
}

// Four downloads of 4 MiB share the link, so each takes longer than the 46 seconds for which it may stall.
func TestConsumerReadsTieredRecords(t *testing.T) {
	isolate(t, func() {
		s3, err := harness.StartS3(t.Context(), t.TempDir())
		must(t, err)
		t.Cleanup(func() { _ = s3.Kill() })
		n := startNodes(t, harness.ClusterOptions{Nodes: 1, FelixEnv: harness.TieredEnv(s3.Addr, "tier")})
		const partitions, tiered = 4, 4
		configs := map[string]*string{
			"remote.storage.enable": new("true"), "segment.bytes": new("4000000"), "local.retention.bytes": new("1"),
		}
		testutil.Within(t, time.Minute, func() error {
			_, err := n.admin.CreateTopic(t.Context(), partitions, 1, configs, "t")
			return err
		})
		n.write("t", partitions, tiered+1)
		testutil.Within(t, 2*time.Minute, func() error {
			starts, err := n.admin.ListLocalLogStartOffsets(t.Context(), "t")
			starts.Each(func(o kadm.ListedOffset) {
				if o.Offset < tiered {
					err = fmt.Errorf("partition %d is local from offset %d", o.Partition, o.Offset)
				}
			})
			return err
		})

		limit(t, s3.Addr)
		consumer := n.dial(kgo.ConsumeTopics("t"))
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		for read := 0; read < partitions*(tiered+1); {
			fetches := consumer.PollFetches(ctx)
			must(t, fetches.Err())
			read += fetches.NumRecords()
		}
		failures, err := harness.SumMetric(t.Context(), "felix_tier_errors_total", n.Addrs("metrics")...)
		if must(t, err); failures > 0 {
			t.Errorf("%v requests to the store have failed", failures)
		}
	})
}
