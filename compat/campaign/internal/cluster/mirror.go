package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

const (
	mirroredTopic      = "mirrored"
	mirroredPartitions = 3
)

// mirrorScenario disturbs both ends of a mirror from Apache Kafka.
type mirrorScenario struct {
	*runner
	workload *mirrorWorkload
	byName   map[string]int
}

// RunMirror injects o.Rounds faults. In turn, it kills a leader of the copy, cuts one's power and restarts the source.
func RunMirror(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	s := &mirrorScenario{
		runner:   newRunner(o, layout{hosts: 3, initial: 3, controllers: 3}),
		workload: &mirrorWorkload{}, byName: map[string]int{},
	}
	defer s.workload.stopSource()
	return s.execute(ctx, s, map[string]workload{"mirror": s.workload})
}

func (s *mirrorScenario) play(ctx context.Context) error {
	for i := range s.o.Rounds {
		random := rand.New(rand.NewPCG(s.o.Seed, uint64(i)))
		name := []string{"kill", "power cut", "restart of the source"}[i%3]
		logf("fault %d/%d: %s", i+1, s.o.Rounds, name)
		var err error
		if i%3 == 2 {
			err = s.restartSource(ctx, random)
		} else {
			err = s.crashLeader(ctx, random, mirroredTopic, i%3 == 1)
		}
		if err == nil {
			err = s.awaitRecovery(ctx)
		}
		if err != nil {
			return fmt.Errorf("fault %d (%s): %w", i+1, name, err)
		}
		s.byName[name]++
	}
	return nil
}

func (s *mirrorScenario) restartSource(ctx context.Context, random *rand.Rand) error {
	if random.IntN(2) == 0 {
		if err := s.workload.source.Kill(); err != nil {
			return err
		}
	}
	return s.workload.source.Restart(ctx)
}

// crashLeader restarts a leader of topic. Half of the time, it returns before its shards have new leaders.
func (d *deployment) crashLeader(ctx context.Context, random *rand.Rand, topic string, losePower bool) error {
	victim, err := d.awaitLeader(ctx, topic, random.Int32N(mirroredPartitions))
	if err != nil {
		return err
	}
	if err = victim.kill(); err == nil && losePower {
		err = withReboot(remount)(target{d: d, victim: victim})
	}
	return errors.Join(err, harness.Sleep(ctx, time.Duration(random.IntN(2))*nodeExpiry), d.startStopped())
}

// awaitLeader returns the node that leads a partition.
func (d *deployment) awaitLeader(ctx context.Context, topic string, partition int32) (leader *node, _ error) {
	cl, err := d.dialKafka()
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	err = await(ctx, "a leader", func(ctx context.Context) error {
		m, err := kadm.NewClient(cl).Metadata(ctx, topic)
		for _, b := range m.Brokers {
			i := slices.IndexFunc(d.nodes, func(n *node) bool { return n.ip == b.Host })
			if i >= 0 && b.NodeID == m.Topics[topic].Partitions[partition].Leader {
				leader = d.nodes[i]
				return nil
			}
		}
		return errors.Join(err, errors.New("the partition has no leader"))
	})
	return leader, err
}

func (s *mirrorScenario) summary() string { return formatCounts(s.byName) }

// mirrorWorkload writes to the source with and without transactions, and reads the copy all the time.
type mirrorWorkload struct {
	counters
	violations campaign.Violations
	d          *deployment
	source     harness.Server
	producers  loops
	reader     *kgo.Client
	consumer   loops

	mu   sync.Mutex
	seen mirroredLog
}

// mirroredLog holds the records of each partition of a topic.
type mirroredLog [mirroredPartitions][]mirroredRecord

type mirroredRecord struct {
	offset, timestamp int64
	value             string
}

func (r mirroredRecord) isMarker() bool { return r.value[0] == 0 }

func recordOf(r *kgo.Record) mirroredRecord {
	return mirroredRecord{r.Offset, r.Timestamp.UnixMilli(), string(r.Value)}
}

func (w *mirrorWorkload) start(ctx context.Context, d *deployment) (err error) {
	if w.source, err = harness.NewKafka(harness.Options{Dir: filepath.Join(d.dir, "source"), KafkaHost: clientIP}); err != nil {
		return err
	}
	if err := w.source.Start(ctx); err != nil {
		return err
	}
	if err := campaign.CreateTopic(ctx, w.source.Addr(), mirroredTopic, mirroredPartitions); err != nil {
		return err
	}
	return w.startMirror(ctx, d, w.source.Addr(), campaign.ClientOptions(w.source.Addr()))
}

// startMirror creates the mirror on d, and starts the source's producers and the consumer of the copy. from may end
// with further flags.
func (w *mirrorWorkload) startMirror(ctx context.Context, d *deployment, from string, source []kgo.Opt) (err error) {
	w.d = d
	if err := d.felixctl(ctx, "mirror create source --from %s --exclude-topics %s", from, probeTopic); err != nil {
		return err
	}
	w.produce(ctx, source, "plain")
	w.produce(ctx, source, "transactional", kgo.TransactionalID("producer"), kgo.TransactionTimeout(10*time.Second))
	w.reader, err = d.dialKafka(kgo.ConsumeTopics(mirroredTopic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(time.Second))
	if err == nil {
		w.consumer.repeat(ctx, 10*time.Millisecond, w.consume)
	}
	return err
}

// produce replaces its client after any error. The source's log shows what was written, so no outcome is recorded.
func (w *mirrorWorkload) produce(ctx context.Context, source []kgo.Opt, name string, opts ...kgo.Opt) {
	opts = append(opts, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.ProducerLinger(0))
	transactional, sent := name == "transactional", 0
	w.producers.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) {
		cl, err := kgo.NewClient(slices.Concat(source, opts)...)
		if err != nil {
			return
		}
		defer cl.Close()
		for err == nil && harness.Sleep(ctx, 20*time.Millisecond) == nil {
			var records []*kgo.Record
			for range 30 {
				sent++
				records = append(records, &kgo.Record{Topic: mirroredTopic, Value: fmt.Append(nil, name, sent)})
			}
			// A transaction is not interrupted, so that none stays open at the end.
			call, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
			if transactional {
				err = cl.BeginTransaction()
			}
			if err = errors.Join(err, cl.ProduceSync(call, records...).FirstErr()); transactional {
				err = errors.Join(err, cl.EndTransaction(call, kgo.TransactionEndTry(err == nil && rand.IntN(4) > 0)))
			}
			cancel()
		}
	})
}

func (w *mirrorWorkload) consume(ctx context.Context) {
	fetches := w.reader.PollFetches(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	fetches.EachRecord(func(r *kgo.Record) {
		w.seen[r.Partition] = append(w.seen[r.Partition], recordOf(r))
		w.add(fmt.Sprint("partition ", r.Partition), 1)
	})
}

func (w *mirrorWorkload) check() []string { return w.violations.Failures() }

// finish compares every offset of both logs, and what the live consumer saw with what the source has committed.
func (w *mirrorWorkload) finish(ctx context.Context) (string, error) {
	w.producers.stop()
	source := campaign.ClientOptions(w.source.Addr())
	want, ends, err := readMirroredTopic(ctx, source, mirroredTopic, nil, kgo.ReadUncommitted())
	if err != nil {
		return "", fmt.Errorf("read the source: %w", err)
	}
	got, _, copyErr := readMirroredTopic(ctx, w.d.kafkaOptions(), mirroredTopic, ends, kgo.ReadUncommitted())
	committed, _, err := readMirroredTopic(ctx, source, mirroredTopic, ends, kgo.ReadCommitted())
	if err := errors.Join(copyErr, err); err != nil {
		return "", err
	}
	var offsets int
	for p := range mirroredPartitions {
		if offsets += len(want[p]); !slices.Equal(got[p], want[p]) {
			w.violations.Failf("partition %d: the copy has %d records, which differ from the source's %d",
				p, len(got[p]), len(want[p]))
		}
	}
	return fmt.Sprintf("%d offsets equal the source's", offsets), w.finishConsumer(ctx, committed)
}

// finishConsumer stops the consumer of the copy once it has seen exactly the committed records.
func (w *mirrorWorkload) finishConsumer(ctx context.Context, committed mirroredLog) error {
	for p := range committed {
		committed[p] = slices.DeleteFunc(slices.Clone(committed[p]), mirroredRecord.isMarker)
	}
	err := await(ctx, "the consumer", func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		for p, seen := range w.seen {
			if !slices.Equal(seen, committed[p]) {
				return fmt.Errorf("partition %d: it has %d records, which differ from the %d committed ones",
					p, len(seen), len(committed[p]))
			}
		}
		return nil
	})
	w.consumer.stop()
	w.reader.Close()
	return err
}

// readMirroredTopic reads up to ends, or else to the current end. A marker's value is its key, which starts with 0.
func readMirroredTopic(
	ctx context.Context, opts []kgo.Opt, topic string, ends map[int32]kadm.ListedOffset, level kgo.IsolationLevel,
) (records mirroredLog, _ map[int32]kadm.ListedOffset, _ error) {
	cl, err := kgo.NewClient(append(slices.Clone(opts),
		kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level), kgo.KeepControlRecords())...)
	if err != nil {
		return records, nil, err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	if ends == nil {
		listed, err := kadm.NewClient(cl).ListEndOffsets(ctx, topic)
		if err := errors.Join(err, listed.Error()); err != nil {
			return records, nil, err
		}
		ends = listed[topic]
	}
	for p, end := range ends {
		for len(records[p]) == 0 || records[p][len(records[p])-1].offset < end.Offset-1 {
			if ctx.Err() != nil {
				return records, nil, fmt.Errorf("partition %d does not reach offset %d", p, end.Offset)
			}
			cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
				if r.Attrs.IsControl() {
					r.Value = r.Key
				}
				records[r.Partition] = append(records[r.Partition], recordOf(r))
			})
		}
	}
	return records, ends, nil
}

func (w *mirrorWorkload) stopSource() {
	if w.source != nil {
		_ = w.source.Kill() // it may have failed to start
	}
}
