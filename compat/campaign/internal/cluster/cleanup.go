package cluster

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/ids"
)

// cleanupWorkload writes to a stream in which retention or compaction is always at work, and reads all of it several
// times a second. Only the records that the cleanup policy may delete can be missing.
type cleanupWorkload struct {
	name, consistency string
	checker           cleanupChecker

	counters
	d                *deployment
	admin            *kadm.Client
	writers, readers loops
}

func newCleanupWorkload(name, consistency string, compacted bool) *cleanupWorkload {
	return &cleanupWorkload{name: name, consistency: consistency, checker: cleanupChecker{compacted: compacted}}
}

func (w *cleanupWorkload) start(ctx context.Context, d *deployment) error {
	cl, err := d.dialKafka(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, cl.Close)
	w.d, w.admin = d, kadm.NewClient(cl)
	if err := w.createStream(ctx); err != nil {
		return err
	}
	w.add("scans", 0)
	for shard := range int32(streamShards) {
		w.add(fmt.Sprint("shard ", shard), 0)
		w.writers.repeat(ctx, 150*time.Millisecond, func(context.Context) { w.write(ctx, cl, shard) })
	}
	w.readers.repeat(ctx, 250*time.Millisecond, func(ctx context.Context) {
		if w.scan(ctx) == nil {
			w.add("scans", 1)
		}
	})
	return nil
}

func (w *cleanupWorkload) createStream(ctx context.Context) error {
	configs := map[string]string{"segment.ms": "1000", "cleanup.policy": "compact"}
	if !w.checker.compacted {
		configs = map[string]string{"segment.ms": "1000", "retention.ms": fmt.Sprint(shortRetention.Milliseconds())}
		w.d.retention.topics = append(w.d.retention.topics, w.name)
	}
	if err := w.d.create(ctx, "stream", w.name, streamShards, 3, w.consistency); err != nil {
		return err
	}
	if err := w.d.alterTopics(ctx, nil, configs, w.name); err != nil {
		return err
	}
	return await(ctx, "the ID of "+w.name, func(ctx context.Context) error {
		topics, err := w.admin.ListTopics(ctx, w.name)
		if err = errors.Join(err, topics.Error()); err == nil && !w.checker.compacted {
			w.d.replicas.expiring = append(w.d.replicas.expiring, ids.TopicID(topics[w.name].ID).String())
		}
		return err
	})
}

func (w *cleanupWorkload) write(ctx context.Context, cl *kgo.Client, shard int32) {
	if w.consistency == "Leader" && w.d.idleLeaderStreams.Load() {
		return
	}
	r := &kgo.Record{Topic: w.name, Partition: shard, Timestamp: time.Now()}
	sequence := w.checker.send(shard, r.Timestamp)
	r.Key, r.Value = fmt.Append(nil, cleanupKey(sequence)), fmt.Append(nil, sequence)
	if err := cl.ProduceSync(ctx, r).FirstErr(); err != nil {
		w.checker.Failf("produce sequence %d to shard %d: %v", sequence, shard, err)
		return
	}
	w.checker.ack(shard)
	w.add(fmt.Sprint("shard ", shard), 1)
}

// scan reads every shard from its start until it has passed the records that were acknowledged before the call.
func (w *cleanupWorkload) scan(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	cl, err := w.d.dialKafka(kgo.ConsumeTopics(w.name), kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer cl.Close()
	var read [streamShards][]scannedRecord
	for remaining := w.checker.lastAcked(); len(remaining) > 0; {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for r := range fetches.RecordsAll() {
			sequence, err := strconv.ParseInt(string(r.Value), 10, 64)
			if err != nil {
				w.checker.Failf("shard %d: unexpected record %.24q at offset %d", r.Partition, r.Value, r.Offset)
			}
			read[r.Partition] = append(read[r.Partition], scannedRecord{r.Offset, sequence})
			if sequence >= remaining[r.Partition] {
				delete(remaining, r.Partition)
			}
		}
	}
	for shard, records := range read {
		w.checker.verify(int32(shard), records, w.d.retention.horizon())
	}
	return nil
}

func (w *cleanupWorkload) check() []string { return w.checker.Failures() }

func (w *cleanupWorkload) finish(ctx context.Context) (string, error) {
	defer w.writers.stop()
	w.readers.stop()
	var sent, deleted int
	err := await(ctx, "a deletion", func(ctx context.Context) error {
		err := w.scan(ctx)
		if sent, deleted = w.checker.totals(); deleted == 0 {
			return errors.Join(err, errors.New("the cleanup has deleted nothing"))
		}
		return err
	})
	return fmt.Sprintf("%d records, %d deleted", sent, deleted), err
}

const (
	shortRetention = 10 * time.Second
	// deletionDelay allows for the time between a leader's decision to delete and its effect.
	deletionDelay = time.Second / 2
)

// retentionPolicy is the retention of the cleanup workloads. It is shortRetention except during a fault.
type retentionPolicy struct {
	topics []string

	mu          sync.Mutex
	suspendedAt time.Time // zero unless retention is unlimited
}

// horizon returns the time before which records may have been deleted. It is safe for concurrent use.
func (p *retentionPolicy) horizon() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.suspendedAt.IsZero() {
		return p.suspendedAt.Add(deletionDelay - shortRetention)
	}
	return time.Now().Add(-shortRetention)
}

func (p *retentionPolicy) setSuspendedAt(t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.suspendedAt = t
}

// alterTopics sets topic configs without using the unavailable nodes.
func (d *deployment) alterTopics(
	ctx context.Context, unavailable []*node, configs map[string]string, topics ...string,
) error {
	if len(topics) == 0 {
		return nil
	}
	cl, err := d.dialKafka(avoid(unavailable))
	if err != nil {
		return err
	}
	defer cl.Close()
	var changes []kadm.AlterConfig
	for name, value := range configs {
		changes = append(changes, kadm.AlterConfig{Name: name, Value: &value})
	}
	return await(ctx, fmt.Sprint("the configs ", configs), func(ctx context.Context) error {
		responses, err := kadm.NewClient(cl).AlterTopicConfigs(ctx, changes, topics...)
		for _, r := range responses {
			if r.Err != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w: %s", r.Name, r.Err, r.ErrMessage))
			}
		}
		return err
	})
}
