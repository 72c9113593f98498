package queues

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

func TestMain(m *testing.M) {
	if name := os.Getenv(workerEnv); name != "" {
		run, args := runFranzWorker, os.Args[1:]
		switch name {
		case native:
			run = runNativeWorker
		case overHTTP:
			run = runHTTPWorker
		}
		fmt.Println(run(context.Background(), strings.Split(args[0], ","), args[1], args[2], args[3] == "reject"))
		os.Exit(2)
	}
	if cmp.Or(os.Getenv("PEER"), "felix") != "felix" {
		fmt.Fprintln(os.Stderr, "queues: skipped because PEER is not felix")
		return
	}
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func forEachClient(t *testing.T, test func(t *testing.T, name string)) {
	t.Parallel()
	for _, name := range allClients {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, name)
		})
	}
}

// endpoints locates a node or cluster in development mode.
type endpoints struct {
	kafkaAddrs, nativeAddrs, httpAddrs []string
	devDir                             string
}

func startNode(t *testing.T, flags ...string) endpoints {
	s, err := harness.NewFelix(harness.Options{Security: harness.Development, FelixFlags: flags})
	must(t, err)
	must(t, s.Start(t.Context()))
	t.Cleanup(func() { must(t, s.Stop()) })
	return endpointsOf(s)
}

func endpointsOf(s harness.Server) endpoints {
	return endpoints{
		[]string{s.Addr()}, strings.Fields(s.ListenerAddr("native")), []string{s.ListenerAddr("http")}, filepath.Join(s.DataDir(), "dev"),
	}
}

func startCluster(t *testing.T) (*harness.Cluster, endpoints) {
	c, err := harness.StartCluster(t.Context(), harness.Felix, harness.ClusterOptions{})
	must(t, err)
	t.Cleanup(func() { must(t, c.Stop()) })
	return c, endpoints{c.Addrs("kafka"), c.Addrs("native"), c.Addrs("http"), c.DevFile("")}
}

// queue is a topic with one group.
type queue struct {
	endpoints
	t            *testing.T
	topic, group string
	topicID      [16]byte
	partitions   int32

	kafka   *kgo.Client
	admin   *kadm.Client
	native  *client.Queue    // nil without a native listener
	want    map[jobID]uint32 // the checksums of the jobs that must be delivered
	history *history
}

// newQueue creates a topic, and a group config that starts at its first record.
func newQueue(t *testing.T, e endpoints, partitions int32) *queue {
	q := &queue{
		endpoints: e, t: t, topic: "jobs", group: "workers", partitions: partitions,
		want: map[jobID]uint32{}, history: newHistory(t),
	}
	q.kafka = q.dial()
	q.admin = kadm.NewClient(q.kafka)
	q.createTopic()
	q.configureGroup("share.auto.offset.reset=earliest", "share.heartbeat.interval.ms=200")
	if len(e.nativeAddrs) > 0 {
		c, err := connect(t.Context(), e.nativeAddrs, e.devDir)
		must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		q.native = c.Queue(client.Stream{Name: q.topic}, q.group)
	}
	return q
}

func (q *queue) dial(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(q.kafkaAddrs...), kgo.DefaultProduceTopic(q.topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(50*time.Millisecond))...)
	must(q.t, err)
	q.t.Cleanup(cl.Close)
	return cl
}

func (q *queue) createTopic() {
	created, err := q.admin.CreateTopic(q.t.Context(), q.partitions, -1, nil, q.topic)
	must(q.t, err)
	q.topicID = created.ID
}

func (q *queue) configureGroup(configs ...string) {
	q.configure(kmsg.ConfigResourceTypeGroupConfig, q.group, configs)
}

func (q *queue) configureTopic(configs ...string) {
	q.configure(kmsg.ConfigResourceTypeTopic, q.topic, configs)
}

// configure sets configs of the form name=value.
func (q *queue) configure(kind kmsg.ConfigResourceType, resource string, configs []string) {
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kind, ResourceName: resource}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value})
	}
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{r}}
	resp, err := req.RequestWith(q.t.Context(), q.kafka)
	must(q.t, err)
	if result := resp.Resources[0]; result.ErrorCode != 0 {
		q.t.Fatalf("set %q: %s", configs, *result.ErrorMessage)
	}
}

// ctl runs a `felixctl queue` command on the queue.
func (q *queue) ctl(command string, args ...string) string {
	q.t.Helper()
	return q.felixctl(append([]string{"queue", command, q.topic, q.group}, args...)...)
}

func (q *queue) felixctl(args ...string) string {
	q.t.Helper()
	felix, err := harness.FelixBinary()
	must(q.t, err)
	args = append(args, "--config", q.devDir+"/felixctl.toml")
	out, err := exec.CommandContext(q.t.Context(), felix+"ctl", args...).CombinedOutput()
	if err != nil {
		q.t.Fatalf("felixctl %q: %v: %s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func newJobs(partition int32, n int) []*kgo.Record {
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Partition: partition, Value: fmt.Appendf(nil, "job %32d", i)}
	}
	return records
}

// produce writes records that must be delivered.
func (q *queue) produce(cl *kgo.Client, records ...*kgo.Record) {
	q.t.Helper()
	must(q.t, cl.ProduceSync(q.t.Context(), records...).FirstErr())
	for _, r := range records {
		q.want[idOf(r)] = crc32.ChecksumIEEE(r.Value)
	}
}

// add writes n jobs to each partition.
func (q *queue) add(n int) {
	var records []*kgo.Record
	for p := range q.partitions {
		records = append(records, newJobs(p, n)...)
	}
	q.produce(q.kafka, records...)
}

// await updates the history until done returns true.
func (q *queue) await(goal string, done func() bool) {
	q.t.Helper()
	testutil.EventuallyWithin(q.t, 2*time.Minute, goal, func() bool {
		q.history.update(q.t)
		return done()
	})
	q.history.update(q.t)
}

func (q *queue) isDrained() bool {
	for shard := range uint32(q.partitions) {
		info, err := q.native.Describe(q.t.Context(), shard)
		if err != nil || info.Position != info.End || info.Lag+info.InFlight+info.Ready > 0 {
			return false
		}
		// A queue ends at the last stable offset, which may advance only after a transaction's commit has returned.
		for id := range q.want {
			if id.partition == int32(shard) && id.offset >= info.End {
				return false
			}
		}
	}
	return true
}

// awaitDrained waits until all jobs are finished, and checks that exactly the wanted ones were delivered.
func (q *queue) awaitDrained() {
	q.t.Helper()
	q.await("an empty queue", q.isDrained)
	for id, crc := range q.want {
		if j, ok := q.history.jobs[id]; !ok || j.crc != crc {
			q.t.Fatalf("job %v was lost or changed: %+v", id, j)
		}
	}
	if len(q.history.jobs) != len(q.want) {
		q.t.Fatalf("%d jobs were delivered, want %d", len(q.history.jobs), len(q.want))
	}
}

func (q *queue) awaitDeliveredOnce() {
	q.t.Helper()
	q.awaitDrained()
	for id, j := range q.history.jobs {
		if !slices.Equal(j.attempts, []int{1}) {
			q.t.Fatalf("job %v was delivered as attempts %v", id, j.attempts)
		}
	}
	q.checkDeadLetters("")
}

func (q *queue) checkDeadLetters(want string) {
	q.t.Helper()
	_, rows, _ := strings.Cut(q.ctl("dead-letters"), "\n") // after the heading
	var jobs []string
	for row := range strings.Lines(rows) {
		jobs = append(jobs, strings.Fields(row)[0])
	}
	if got := strings.Join(jobs, "\n"); got != want {
		q.t.Fatalf("got dead letters %q, want %q", got, want)
	}
}
