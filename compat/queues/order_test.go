package queues

import (
	"fmt"
	"hash/crc32"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Kafka has no ordered share groups, so these tests cannot run against it.

// keyedJobs returns n jobs for the first partition, whose keys take turns.
func keyedJobs(n, keys int) []*kgo.Record {
	records := newJobs(0, n)
	for i, r := range records {
		r.Key = strconv.AppendInt(nil, int64(i%keys), 10)
	}
	return records
}

// checkOrder checks that the handlers of each key ran one at a time, and in the order of records.
func (q *queue) checkOrder(records []*kgo.Record) {
	q.t.Helper()
	previous := map[string]*kgo.Record{}
	for _, r := range records {
		if p := previous[string(r.Key)]; p != nil {
			if ended := q.history.jobs[idOf(p)].ended; ended == 0 || ended > q.history.jobs[idOf(r)].started {
				q.t.Fatalf("key %s: offset %d started before offset %d ended", r.Key, r.Offset, p.Offset)
			}
		}
		previous[string(r.Key)] = r
	}
}

// This test runs alone, because its workers would leave too little CPU time for another test to start a JVM.
func TestWorkersOfAllKindsKeepTheOrderOfEachKey(t *testing.T) {
	const workers, maxJobs = 16, 4
	q := newQueue(t, startNode(t), 1)
	q.configureGroup("felix.order=key")
	var names []string
	for i := range workers {
		name := []string{native, confluent, java, overHTTP}[i%4]
		q.startWorker(name, "accept", fmt.Sprint(workerIDEnv, "=", i), fmt.Sprint(maxJobsEnv, "=", maxJobs))
		names = append(names, fmt.Sprint(name, i))
	}
	for _, name := range names {
		q.await("the start of "+name, func() bool {
			q.add(workers * maxJobs)
			return q.history.byClient[name] > 0
		})
	}
	q.awaitDrained()
	clear(q.history.byClient)

	records := keyedJobs(10_000, 100)
	q.produce(q.kafka, records...)
	q.awaitDeliveredOnce()
	q.checkOrder(records)
	if t.Log(q.history.byClient); len(q.history.byClient) != workers || q.history.mostHeld > maxJobs {
		t.Errorf("%d workers got jobs, and one held %d at once", len(q.history.byClient), q.history.mostHeld)
	}
}

func TestWorkersOfAllProtocolsKeepOrderThroughARollingRestartAndAKill(t *testing.T) {
	t.Parallel()
	c, e := startCluster(t)
	q := newQueue(t, e, 3)
	q.ctl("set", "--order", "key", "--visibility", "5s", "--max-attempts", "100")
	names := []string{native, franz, overHTTP}
	for _, name := range names {
		q.startWorker(name, "accept", maxJobsEnv+"=4")
	}
	var all []*kgo.Record
	add := func() {
		records := keyedJobs(600, 60)
		for i, r := range records {
			r.Partition = int32(i % 3)
		}
		q.produce(q.kafka, records...)
		all = append(all, records...)
	}
	awaitAllWorking := func() {
		clear(q.history.byClient)
		add()
		q.await("jobs for all workers", func() bool {
			if len(q.history.jobs) == len(all) {
				add()
			}
			return len(q.history.byClient) == len(names)
		})
	}
	for i, n := range append(c.Nodes, c.Nodes[0]) {
		awaitAllWorking()
		if add(); i == len(c.Nodes) {
			must(t, n.Kill())
			awaitAllWorking()
		}
		must(t, n.Restart(t.Context()))
		q.felixctl("cluster", "status", "--wait")
	}
	awaitAllWorking()
	q.awaitDrained()
	q.checkOrder(all)
	q.checkDeadLetters("")
}

func TestOrderHoldsWithCompressionTransactionsAndDelays(t *testing.T) {
	forEachClient(t, func(t *testing.T, name string) {
		q := newQueue(t, startNode(t), 1)
		q.ctl("set", "--order", "key")
		delayed := keyedJobs(1, 1)[0]
		due := strconv.AppendInt(nil, time.Now().Add(time.Hour).UnixMilli(), 10)
		delayed.Headers = []kgo.RecordHeader{{Key: "felix-deliver-at", Value: due}}
		must(t, q.kafka.ProduceSync(t.Context(), delayed).FirstErr())

		var committed []*kgo.Record
		for _, codec := range []kgo.CompressionCodec{
			kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
		} {
			cl := q.dial(kgo.TransactionalID("order"), kgo.ProducerBatchCompression(codec))
			for _, outcome := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
				records := keyedJobs(20, 4)
				must(t, cl.BeginTransaction())
				must(t, cl.ProduceSync(t.Context(), records...).FirstErr())
				must(t, cl.EndTransaction(t.Context(), outcome))
				if outcome == kgo.TryCommit {
					committed = append(committed, records...)
				}
			}
		}
		q.startWorker(name, "accept")
		q.await("all jobs but the delayed one", func() bool {
			info, err := q.native.Describe(t.Context(), 0)
			return err == nil && info.Lag == 1 && len(q.history.jobs) >= len(committed)
		})
		for _, r := range committed {
			if q.history.jobs[idOf(r)].crc != crc32.ChecksumIEEE(r.Value) || len(q.history.jobs) != len(committed) {
				t.Fatalf("offset %d is missing or changed among %d delivered jobs", r.Offset, len(q.history.jobs))
			}
		}
		q.checkOrder(committed)
	})
}
