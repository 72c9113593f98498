package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// The workloads in this file can run for any time, because everything that they store is soon deleted.

// steadyWorkload writes numbered records to an expiring, a compacted, a tiered and a mirrored topic. A live reader must get
// each number once and in order.
type steadyWorkload struct {
	campaign.Violations
	counters
	source           *deployment // of the mirror
	writers, readers loops
	written          counters
}

func (w *steadyWorkload) start(ctx context.Context, d *deployment) error {
	if err := w.source.open(ctx); err != nil {
		return err
	}
	err := errors.Join(
		d.createExpiringTopic(ctx, "expiring", nil),
		d.createExpiringTopic(ctx, "compacted", map[string]string{"cleanup.policy": "compact", "min.compaction.lag.ms": steadyRetention}),
		d.createExpiringTopic(ctx, "archived", map[string]string{"remote.storage.enable": "true", "local.retention.bytes": "1"}),
		w.source.createExpiringTopic(ctx, mirroredTopic, nil),
		d.felixctl(ctx, "mirror create source --from %s --topics %s", w.source.nodes[0].ip+kafkaPort, mirroredTopic),
	)
	if err := errors.Join(err, d.allowExpiry(ctx, mirroredTopic)); err != nil {
		return err
	}
	return errors.Join(w.run(ctx, d, d, "expiring"), w.run(ctx, d, d, "compacted"), w.run(ctx, d, d, "archived"),
		w.run(ctx, w.source, d, mirroredTopic))
}

func (w *steadyWorkload) run(ctx context.Context, from, to *deployment, topic string) error {
	producer, producerErr := from.dialKafka(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	consumer, err := to.dialKafka(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()))
	if err := errors.Join(producerErr, err); err != nil {
		return err
	}
	context.AfterFunc(ctx, producer.Close)
	context.AfterFunc(ctx, consumer.Close)
	var sent int
	var next [streamShards]int
	w.add(topic, 0)
	w.writers.repeat(ctx, 200*time.Millisecond, func(context.Context) {
		var records []*kgo.Record
		for p := range int32(streamShards) {
			value := fmt.Appendf(nil, "%d %1000s", sent, "")
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Key: fmt.Append(nil, sent%100), Value: value})
		}
		if err := producer.ProduceSync(ctx, records...).FirstErr(); err != nil {
			w.Failf("%s: write %d: %v", topic, sent, err)
		}
		sent++
		w.written.add(topic, streamShards)
	})
	w.readers.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) {
		for r := range consumer.PollFetches(ctx).RecordsAll() {
			n, _ := strconv.Atoi(strings.TrimSpace(string(r.Value))) // 0 fails the comparison
			if n != next[r.Partition] {
				w.Failf("%s: partition %d has %d at offset %d, want %d", topic, r.Partition, n, r.Offset, next[r.Partition])
			}
			next[r.Partition] = n + 1
			w.add(topic, 1)
		}
	})
	return nil
}

func (w *steadyWorkload) check() []string { return w.Failures() }

func (w *steadyWorkload) finish(ctx context.Context) (string, error) {
	w.writers.stop()
	defer w.readers.stop()
	err := await(ctx, "the last records", func(context.Context) error {
		if read, written := w.progress(), w.written.progress(); !maps.Equal(read, written) {
			return fmt.Errorf("read %v, want %v", read, written)
		}
		return nil
	})
	return fmt.Sprintf("%d records in each of four topics", w.progress()["expiring"]), err
}

// httpWorkload adds jobs with new keys and IDs to an ordered queue, of which some are delayed, and writes new cache keys
// with a TTL. Every job that was acknowledged must be delivered, and a key must have the value that was written.
type httpWorkload struct {
	campaign.Violations
	counters
	writers, workers loops

	mu sync.Mutex
	// pending holds the jobs that are being written or were written, until they are delivered.
	pending map[string]bool
}

func (w *httpWorkload) start(ctx context.Context, d *deployment) error {
	q := harness.HTTPQueue{API: d.httpAPI(), Topic: "http-jobs", Queue: queueGroup}
	err := errors.Join(d.createExpiringTopic(ctx, q.Topic, map[string]string{"felix.id.window.ms": steadyRetention}),
		d.create(ctx, "cache", "sessions", 2, 3, "Quorum"),
		d.felixctl(ctx, "queue set %s %s --order key --max-attempts 100 --visibility 5s", q.Topic, q.Queue))
	w.pending = map[string]bool{}
	w.add("jobs", 0)
	w.add("keys", 0)
	var jobs, keys int
	w.writers.repeat(ctx, 100*time.Millisecond, func(context.Context) {
		jobs++
		w.addJob(ctx, q, jobs)
	})
	w.writers.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) {
		keys++
		w.useKey(ctx, q.API, strconv.Itoa(keys))
	})
	for range 3 {
		w.workers.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) { w.work(ctx, q) })
	}
	return err
}

func (w *httpWorkload) setPending(job string, pending bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pending[job] = true; !pending {
		delete(w.pending, job)
	}
}

func (w *httpWorkload) addJob(ctx context.Context, q harness.HTTPQueue, n int) {
	job := strconv.Itoa(n)
	w.setPending(job, true)
	request := fmt.Sprintf("POST /topics/%s/records?key=%d&delay_ms=%d", q.Topic, n/3, n%3*1000)
	if _, _, err := q.API.Do(ctx, request, http.Header{"Idempotency-Key": {job}}, []byte(job)); err != nil {
		w.setPending(job, false)
	}
}

func (w *httpWorkload) work(ctx context.Context, q harness.HTTPQueue) {
	jobs, _ := q.Claim(ctx, 10) // after an error, any claims expire
	for _, j := range jobs {
		if rand.N(10) == 0 {
			_ = q.Finish(ctx, "nack", j)
			continue
		}
		w.setPending(j.Value, false)
		if q.Finish(ctx, "ack", j) == nil {
			w.add("jobs", 1)
		}
	}
}

func (w *httpWorkload) useKey(ctx context.Context, api harness.HTTPAPI, key string) {
	_, _, _ = api.Do(ctx, "POST /caches/sessions/counters/"+key, nil, []byte(`{"ttl_ms":10000}`)) // only adds state
	if _, _, err := api.Do(ctx, "PUT /caches/sessions/keys/"+key+"?ttl_ms="+steadyRetention, nil, []byte(key)); err != nil {
		return
	}
	value, _, err := api.Do(ctx, "GET /caches/sessions/keys/"+key, nil, nil)
	failure, responded := errors.AsType[*harness.HTTPError](err)
	if err == nil && string(value) == key {
		w.add("keys", 1)
	} else if err == nil || responded && failure.Status == http.StatusNotFound {
		w.Failf("key %s: got %q, %v", key, value, err)
	}
}

func (w *httpWorkload) check() []string { return w.Failures() }

func (w *httpWorkload) finish(ctx context.Context) (string, error) {
	w.writers.stop()
	defer w.workers.stop()
	err := await(ctx, "the last jobs", func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.pending) > 0 {
			return fmt.Errorf("these jobs were not delivered: %.200s", fmt.Sprint(w.pending))
		}
		return nil
	})
	return fmt.Sprintf("%d jobs, %d keys", w.progress()["jobs"], w.progress()["keys"]), err
}

// churnWorkload keeps creating a user, a topic, a transactional ID, two groups and a queue with new names, and using them
// over new connections. It deletes the user and the topic, and leaves the rest to the server.
type churnWorkload struct {
	campaign.Violations
	counters
	loops
}

func (w *churnWorkload) start(ctx context.Context, d *deployment) error {
	cl, err := d.dialKafka()
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, cl.Close)
	w.add("applications", 0)
	var n int
	w.repeat(ctx, 2*time.Second, func(context.Context) {
		n++
		name := fmt.Sprint("app-", n)
		user := fmt.Sprintf(`{"name":%q}`, name)
		_, err := d.request(ctx, http.MethodPost, d.nodes[0].ip+apiPort, "/v1/tenants/default/users", []byte(user))
		// Each step may fail in a restart, but the workload must make progress after it.
		if err == nil && d.createTopic(ctx, name, 2, 3) == nil && useApplication(ctx, d, name) == nil {
			w.add("applications", 1)
		}
		if err := errors.Join(deleteTopics(ctx, kadm.NewClient(cl), name), deleteUser(ctx, d, name)); err != nil && ctx.Err() == nil {
			w.Failf("%v", err)
		}
	})
	return nil
}

func deleteUser(ctx context.Context, d *deployment, name string) error {
	return await(ctx, "the deletion of user "+name, func(ctx context.Context) error {
		_, err := d.request(ctx, http.MethodDelete, d.nodes[0].ip+apiPort, "/v1/tenants/default/users/"+name, nil)
		if err != nil && strings.Contains(err.Error(), "404 Not Found") {
			return nil
		}
		return err
	})
}

// useApplication writes a record to a topic in a transaction, and consumes it in each way. It may fail during a restart.
func useApplication(ctx context.Context, d *deployment, name string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*callTimeout)
	defer cancel()
	options := []kgo.Opt{
		kgo.TransactionalID(name), kgo.DefaultProduceTopic(name), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name),
		kgo.TransactionTimeout(5 * callTimeout), kgo.FetchMaxWait(100 * time.Millisecond),
	}
	if rand.N(2) == 0 {
		options = append(options, kgo.ServerSideBalancer())
	}
	cl, err := d.dialKafka(options...)
	if err != nil {
		return err
	}
	defer cl.Close()
	err = errors.Join(cl.BeginTransaction(), cl.ProduceSync(ctx, kgo.StringRecord("x")).FirstErr(), cl.EndTransaction(ctx, kgo.TryCommit))
	if err := errors.Join(err, cl.PollFetches(ctx).Err(), cl.CommitUncommittedOffsets(ctx)); err != nil {
		return err
	}
	// This group outlives the topic, so only its expiry removes it.
	var offsets kadm.Offsets
	offsets.AddOffset(probeTopic, 0, 0, -1)
	if err := kadm.NewClient(cl).CommitAllOffsets(ctx, name+"-monitor", offsets); err != nil {
		return err
	}
	native, err := d.dialNative(ctx, d.nodes[0])
	if err != nil {
		return err
	}
	_, err = native.Queue(client.Stream{Name: name}, name+"-workers").Poll(ctx, 0, client.PollOptions{})
	return errors.Join(err, native.Close())
}

func (w *churnWorkload) check() []string { return w.Failures() }

func (w *churnWorkload) finish(context.Context) (string, error) {
	w.stop()
	return fmt.Sprintf("%d applications", w.progress()["applications"]), nil
}
