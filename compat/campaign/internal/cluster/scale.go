package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

const (
	scaleTopicPartitions = 100
	// scaleStepTimeout is generous, because all nodes share one machine.
	scaleStepTimeout = 10 * time.Minute
)

// scaleSize is one cluster of the scale campaign. It grows if hosts exceeds initial.
type scaleSize struct {
	name               string
	initial, hosts     int
	partitions, groups int
}

var scaleSizes = []scaleSize{
	{name: "nodes", initial: 10, hosts: 10, partitions: 20_000, groups: 2000},
	{name: "partitions", initial: 3, hosts: 3, partitions: 100_000},
	{name: "growth", initial: 12, hosts: 20, partitions: 2000},
}

// scaleRun writes the same sequence of numbers to every partition.
type scaleRun struct {
	*deployment
	size    scaleSize
	client  *kgo.Client
	topics  []string
	written int // records per partition
	figures []string
}

// RunScale runs the size that o.Only names.
func RunScale(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	i := slices.IndexFunc(scaleSizes, func(s scaleSize) bool { return s.name == o.Only })
	if i < 0 {
		return campaign.Result{}, errors.New("-only must be nodes, partitions or growth")
	}
	if err := netns.Isolate(); err != nil {
		return campaign.Result{}, err
	}
	size := scaleSizes[i]
	if o.Fsync == "" {
		o.Fsync = "periodic"
	}
	r := &scaleRun{deployment: newRunner(o, layout{hosts: size.hosts, initial: size.initial, controllers: 3}).deployment}
	r.size, r.inodes = size, 50_000+15*size.partitions/size.initial
	r.env = []string{"FELIX_NODE_EXPIRY_TIMEOUT_MS=15000"} // the default
	err := r.play(ctx)
	result := campaign.Result{Summary: size.name + ": " + strings.Join(r.figures, ", ")}
	if err != nil {
		logf("the logs are in %s", r.dir)
		return result, errors.Join(err, r.close())
	}
	return result, errors.Join(r.close(), os.RemoveAll(r.dir))
}

type scaleStep struct {
	name string
	run  func(context.Context) error
}

func (r *scaleRun) play(ctx context.Context) (err error) {
	if err := r.open(ctx); err != nil {
		return err
	}
	if r.client, err = r.dial(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MaxBufferedRecords(20_000)); err != nil {
		return err
	}
	defer r.client.Close()
	victim := r.nodes[len(r.nodes)-1]
	steps := []scaleStep{
		{"create", r.createTopics},
		{"first write", r.write},
		{"commit", r.commitOffsets},
		{"write after kill", func(ctx context.Context) error { return errors.Join(victim.kill(), r.write(ctx)) }},
		{"restart", func(ctx context.Context) error { return errors.Join(victim.start(), r.awaitHealthy(ctx)) }},
	}
	if r.hosts > r.initial {
		steps = append(steps, scaleStep{"rebalance", r.grow})
	}
	steps = append(steps, scaleStep{"last write", r.write}, scaleStep{"read", r.read}, scaleStep{"offsets", r.checkOffsets},
		scaleStep{"healthy", r.awaitHealthy}, scaleStep{"status", r.checkStatus})
	for _, step := range steps {
		limited, cancel := context.WithTimeout(ctx, scaleStepTimeout)
		start := time.Now()
		err := errors.Join(step.run(limited), r.checkAlive())
		if cancel(); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		r.record("%s %.1f s", step.name, time.Since(start).Seconds())
	}
	return r.measureIdle(ctx)
}

func (r *scaleRun) record(format string, args ...any) {
	r.figures = append(r.figures, fmt.Sprintf(format, args...))
	logf(format, args...)
}

// dial returns a client with the library's own timeouts, which suit a busy cluster.
func (r *scaleRun) dial(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(opts, kgo.SeedBrokers(r.nodes[0].ip+kafkaPort, r.nodes[1].ip+kafkaPort),
		kgo.MetadataMinAge(time.Second), kgo.RetryTimeout(time.Minute), kgo.UnknownTopicRetries(-1))...)
}

// poll repeats check every half second until it succeeds, a node crashes or ctx ends.
func (r *scaleRun) poll(ctx context.Context, check func(context.Context) error) error {
	for attempt := 1; ; attempt++ {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if attempt%20 == 0 {
			logf("waiting: %v", err)
		}
		if stop := errors.Join(r.checkAlive(), harness.Sleep(ctx, 500*time.Millisecond)); stop != nil {
			return errors.Join(err, stop)
		}
	}
}

func (r *scaleRun) createTopics(ctx context.Context) error {
	for i := range r.size.partitions / scaleTopicPartitions {
		r.topics = append(r.topics, fmt.Sprintf("topic-%04d", i))
	}
	admin := kadm.NewClient(r.client)
	admin.SetTimeoutMillis(int32(time.Minute.Milliseconds()))
	for names := range slices.Chunk(r.topics, 50) {
		created, err := admin.CreateTopics(ctx, scaleTopicPartitions, 3, nil, names...)
		if err := errors.Join(err, created.Error()); err != nil {
			return err
		}
	}
	return r.awaitHealthy(ctx)
}

// write adds one acknowledged record to every partition.
func (r *scaleRun) write(ctx context.Context) error {
	var records []*kgo.Record
	for _, topic := range r.topics {
		for p := range int32(scaleTopicPartitions) {
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: scaleValue(topic, p, r.written)})
		}
	}
	r.written++
	// The client never gives up a record that may have been written, so the deadline must end the wait.
	done := make(chan error, 1)
	go func() { done <- r.client.ProduceSync(ctx, records...).FirstErr() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%d records are not acknowledged: %w", r.client.BufferedProduceRecords(), ctx.Err())
	}
}

func scaleValue(topic string, partition int32, n int) []byte {
	return fmt.Appendf(nil, "%s/%d/%d", topic, partition, n)
}

// read requires each partition to have exactly the written records.
func (r *scaleRun) read(ctx context.Context) error {
	for topics := range slices.Chunk(r.topics, 200) {
		if err := r.readTopics(ctx, topics); err != nil {
			return err
		}
	}
	return nil
}

func (r *scaleRun) readTopics(ctx context.Context, topics []string) error {
	consumer, err := r.dial(kgo.ConsumeTopics(topics...), kgo.FetchMaxWait(500*time.Millisecond))
	if err != nil {
		return err
	}
	defer consumer.Close()
	// The last record of a partition is at its expected offset only if no earlier one is missing or repeated.
	for left := len(topics) * scaleTopicPartitions * r.written; left > 0; {
		fetches := consumer.PollFetches(ctx)
		if ctx.Err() != nil {
			return fmt.Errorf("%d records are missing: %w", left, fetches.Err())
		}
		for _, got := range fetches.Records() {
			if left--; string(got.Value) != string(scaleValue(got.Topic, got.Partition, int(got.Offset))) {
				return fmt.Errorf("offset %d of %s/%d has %q", got.Offset, got.Topic, got.Partition, got.Value)
			}
		}
	}
	return nil
}

// eachGroup repeats request for each group until it succeeds. A group has offsets for ten partitions of one topic.
func (r *scaleRun) eachGroup(ctx context.Context, request func(group string, offsets kadm.Offsets) error) error {
	var g errgroup.Group
	g.SetLimit(16)
	for i := range r.size.groups {
		var offsets kadm.Offsets
		for p := range int32(10) {
			offsets.AddOffset(r.topics[i%len(r.topics)], p, 1, -1)
		}
		g.Go(func() error {
			return r.poll(ctx, func(context.Context) error { return request(fmt.Sprint("group-", i), offsets) })
		})
	}
	return g.Wait()
}

func (r *scaleRun) commitOffsets(ctx context.Context) error {
	return r.eachGroup(ctx, func(group string, offsets kadm.Offsets) error {
		return kadm.NewClient(r.client).CommitAllOffsets(ctx, group, offsets)
	})
}

func (r *scaleRun) checkOffsets(ctx context.Context) error {
	return r.eachGroup(ctx, func(group string, want kadm.Offsets) error {
		got, err := kadm.NewClient(r.client).FetchOffsets(ctx, group)
		want.Each(func(o kadm.Offset) {
			if stored, _ := got.Lookup(o.Topic, o.Partition); stored.At != o.At {
				err = errors.Join(err, fmt.Errorf("%s has %+v for %s/%d", group, stored, o.Topic, o.Partition))
			}
		})
		return err
	})
}

// checkStatus runs felixctl cluster status once, and requires a healthy cluster.
func (r *scaleRun) checkStatus(ctx context.Context) error {
	out, err := r.felixctlOn(ctx, r.nodes[0], "cluster status --json")
	var status struct {
		Healthy    bool     `json:"healthy"`
		Problems   []string `json:"problems"`
		Partitions struct {
			UnderReplicated int `json:"under_replicated"`
		} `json:"partitions"`
	}
	// The output also has felixctl's warnings, as further JSON values.
	for values := json.NewDecoder(strings.NewReader(out)); err == nil && values.More(); {
		err = values.Decode(&status)
	}
	if err == nil && !status.Healthy {
		err = fmt.Errorf("the cluster is not healthy: %+v", status)
	}
	return err
}

func (r *scaleRun) awaitHealthy(ctx context.Context) error { return r.poll(ctx, r.checkStatus) }

// grow adds the other hosts, and waits until the rebalance has ended and given each node its share.
func (r *scaleRun) grow(ctx context.Context) error {
	if err := errors.Join(r.setMembers(r.hosts), r.startStopped()); err != nil {
		return err
	}
	return r.poll(ctx, func(ctx context.Context) error {
		var moves apitypes.Moves
		var page apitypes.ReplicationPage
		if err := r.getJSON(ctx, r.nodes[0], "/v1/shard-moves", &moves); err != nil {
			return err
		}
		if moves.Rebalance != "" || len(moves.Items) > 0 {
			return fmt.Errorf("the rebalance has %d moves in flight and %d waiting", len(moves.Items), moves.Waiting)
		}
		err := r.getJSON(ctx, r.nodes[0], "/v1/placement/replication?limit=1", &page)
		share := 3 * r.size.partitions / r.hosts
		hasTooFew := func(n apitypes.NodeHealth) bool { return n.Replicas < share*9/10 }
		if len(page.Nodes) < r.hosts || slices.ContainsFunc(page.Nodes, hasTooFew) {
			return errors.Join(err, fmt.Errorf("the nodes are not balanced: %+v", page.Nodes))
		}
		return r.checkStatus(ctx)
	})
}

// measureIdle records the largest peak of resident memory among the nodes, and their mean CPU use without clients.
func (r *scaleRun) measureIdle(ctx context.Context) (err error) {
	const settle, window = 10 * time.Second, 5 * time.Second
	cpuTime := func() (total time.Duration) {
		for _, n := range r.nodes {
			used, cpuErr := harness.CPUTime(n.process.PID())
			total, err = total+used, errors.Join(err, cpuErr)
		}
		return total
	}
	err = harness.Sleep(ctx, settle)
	before := cpuTime()
	err = errors.Join(err, harness.Sleep(ctx, window))
	r.record("idle %.1f %% of a core per node", 100*(cpuTime()-before).Seconds()/window.Seconds()/float64(len(r.nodes)))
	var peakKiB int
	for _, n := range r.nodes {
		status, readErr := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.process.PID()))
		_, line, _ := strings.Cut(string(status), "VmHWM:")
		var kiB int
		_, scanErr := fmt.Sscan(line, &kiB)
		peakKiB, err = max(peakKiB, kiB), errors.Join(err, readErr, scanErr)
	}
	r.record("peak memory %d MiB", peakKiB>>10)
	return err
}
