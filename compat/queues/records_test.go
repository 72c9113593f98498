package queues

import (
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestEveryKindOfBatchIsDelivered(t *testing.T) {
	forEachClient(t, func(t *testing.T, name string) {
		ctx, q := t.Context(), newQueue(t, startNode(t), 1)
		for _, codec := range []kgo.CompressionCodec{
			kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(),
			kgo.ZstdCompression(),
		} {
			q.produce(q.dial(kgo.ProducerBatchCompression(codec)), newJobs(0, 70)...)
		}
		var sizes batchSizes
		q.produce(q.dial(kgo.ProducerLinger(time.Second), kgo.WithHooks(&sizes)), newJobs(0, 5000)...)
		q.await("a batch of 5,000 records", func() bool { return sizes.last.Load() == 5000 })
		large := make([]byte, 8*maxFetchBytes)
		rand.Read(large)
		q.produce(q.kafka, kgo.SliceRecord(large))

		// The transactions overlap, and the log ends with aborted records and markers.
		committer, aborter := q.dial(kgo.TransactionalID("commit")), q.dial(kgo.TransactionalID("abort"))
		q.startWorker(name, "accept")
		for range 2 {
			must(t, committer.BeginTransaction())
			must(t, aborter.BeginTransaction())
			for range 2 {
				q.produce(committer, newJobs(0, 3)...)
				must(t, aborter.ProduceSync(ctx, newJobs(0, 3)...).FirstErr())
			}
			must(t, committer.EndTransaction(ctx, kgo.TryCommit))
			must(t, aborter.EndTransaction(ctx, kgo.TryAbort))
			q.awaitDeliveredOnce()
		}
	})
}

// batchSizes is a kgo.HookProduceBatchWritten.
type batchSizes struct{ last atomic.Int64 }

func (s *batchSizes) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.ProduceBatchMetrics) {
	s.last.Store(int64(m.NumRecords))
}

func TestCompactedRecordsAreSkipped(t *testing.T) {
	forEachClient(t, func(t *testing.T, name string) {
		q := newQueue(t, startNode(t), 1)
		// Compaction removes the start, middle and end of two batches, and all of the batch between them.
		for batch := range 3 {
			jobs := newJobs(0, 100)
			for i, r := range jobs {
				r.Key = fmt.Append(nil, batch, i)
				if batch == 1 || i%3 == 0 {
					r.Key = []byte("replaced")
				}
			}
			q.produce(q.kafka, jobs...)
			for _, r := range jobs {
				if string(r.Key) == "replaced" {
					delete(q.want, idOf(r))
				}
			}
		}
		q.produce(q.kafka, kgo.KeyStringRecord("replaced", "latest"))
		q.configureTopic("cleanup.policy=compact", "segment.ms=1000", "min.cleanable.dirty.ratio=0.01")
		q.await("compaction", func() bool {
			q.produce(q.kafka, kgo.KeyStringRecord(rand.Text(), "rolls the segment"))
			reader := q.dial(kgo.ConsumeTopics(q.topic))
			defer reader.Close()
			records := reader.PollFetches(t.Context()).Records()
			return len(records) > 0 && records[0].Offset > 0
		})
		q.startWorker(name, "accept")
		q.awaitDeliveredOnce()
	})
}

func TestRemovingClaimedRecordsDoesNotAffectNewOnes(t *testing.T) {
	t.Parallel()
	const jobs = 10
	for name, remove := range map[string]func(*queue){
		"retention": func(q *queue) {
			q.configureTopic("retention.ms=1000", "segment.ms=1000")
			q.await("retention", func() bool {
				starts, err := q.admin.ListStartOffsets(q.t.Context(), q.topic)
				return err == nil && starts[q.topic][0].Offset == jobs
			})
			q.configureTopic("retention.ms=-1")
		},
		"DeleteRecords": func(q *queue) {
			deleted, err := q.admin.DeleteRecords(q.t.Context(), kadm.Offsets{q.topic: {0: {At: jobs}}})
			must(q.t, errors.Join(err, deleted.Error()))
		},
		"recreation": (*queue).recreateTopic,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			q := newQueue(t, startNode(t), 1)
			// If the old claims still counted, the group would stall for an hour.
			q.configureGroup("share.record.lock.duration.ms=3600000",
				fmt.Sprint("share.partition.max.record.locks=", jobs))
			q.add(jobs)
			s, oldTopic := q.openSession(), q.topicID
			s.mustAcquire(jobs)
			remove(q)
			clear(q.want)
			q.add(jobs)
			fresh := s.mustAcquire(jobs)

			s.acknowledge(oldTopic, 0, jobs-1, kgo.AckAccept)
			if code := s.acknowledge(q.topicID, fresh[0].offset, fresh[jobs-1].offset, kgo.AckRelease); code != 0 {
				t.Fatalf("releasing the new jobs failed with error %d", code)
			}
			q.startWorker(franz, "accept")
			q.awaitDrained()
		})
	}
}

func (q *queue) recreateTopic() {
	_, err := q.admin.DeleteTopic(q.t.Context(), q.topic)
	must(q.t, err)
	q.createTopic()
	q.kafka = q.dial()
}

func TestJavaConsumerFollowsRecreatedTopic(t *testing.T) {
	t.Parallel()
	q := newQueue(t, startNode(t), 1)
	q.startWorker(java, "accept")
	q.add(1)
	q.await("a confirmed ack", func() bool { return q.history.jobs[jobID{}].confirmed == 1 })
	q.recreateTopic()
	clear(q.history.jobs)
	q.add(10)
	q.awaitDeliveredOnce()
}
