package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
)

const (
	topic, cacheName, group = "orders", "sessions", "billing"
	shards                  = 4
)

type position struct {
	shard  int32
	offset int64
}

// ledger holds what the cluster has acknowledged.
type ledger struct {
	records     map[position]string
	groupOffset int64 // of shard 0
	deadLetters int64 // of shard 0
	keys        int   // the cache maps each lower number to itself
	counter     int64
}

type clients struct {
	kafka *kgo.Client
	cache *client.Cache
	queue *client.Queue
	close func()
}

func connect(ctx context.Context, c cluster, opts ...kgo.Opt) clients {
	kafka, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.Addrs("kafka")...), kgo.DefaultProduceTopic(topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond))...)
	must(c.t, err)
	var native *client.Client
	eventually(ctx, c.t, func() error {
		native, err = client.Connect(ctx, client.Config{
			Addrs: c.Addrs("native"), CAFile: c.devFile("ca.pem"), Token: client.TokenFile(c.devFile("token")),
		})
		return err
	})
	return clients{kafka, native.Cache(cacheName), native.Queue(client.Stream{Name: topic}, group), func() {
		kafka.Close()
		_ = native.Close()
	}}
}

// workload writes records, group offsets, queue state, cache entries and a counter until it is stopped.
type workload struct {
	clients
	cluster cluster
	stop    func()

	mu    sync.Mutex
	acked ledger
}

func startWorkload(ctx context.Context, c cluster) *workload {
	w := &workload{clients: connect(ctx, c), cluster: c, acked: ledger{records: map[position]string{}}}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, step := range []func(context.Context){w.produce, w.work, w.writeCache} {
		wg.Go(func() {
			for pace := time.Tick(2 * time.Millisecond); ctx.Err() == nil; <-pace {
				step(ctx)
			}
		})
	}
	w.stop = sync.OnceFunc(func() { cancel(); w.close(); wg.Wait() })
	c.t.Cleanup(w.stop)
	return w
}

// record updates the ledger unless err is set.
func (w *workload) record(err error, update func()) {
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		update()
	}
}

func (w *workload) produce(ctx context.Context) {
	var records []*kgo.Record
	for i := range int32(shards) {
		records = append(records, &kgo.Record{Partition: i, Value: fmt.Append(nil, time.Now().UnixNano(), i)})
	}
	for _, res := range w.kafka.ProduceSync(ctx, records...) {
		r := res.Record
		w.record(res.Err, func() { w.acked.records[position{r.Partition, r.Offset}] = string(r.Value) })
		if res.Err == nil && r.Partition == 0 {
			offsets := kadm.OffsetsFromRecords(*r)
			err := kadm.NewClient(w.kafka).CommitAllOffsets(ctx, group, offsets)
			w.record(err, func() { w.acked.groupOffset = r.Offset + 1 })
		}
	}
}

func (w *workload) work(ctx context.Context) {
	jobs, _ := w.queue.Poll(ctx, 0, client.PollOptions{MaxJobs: 10}) // the next step retries
	for _, job := range jobs {
		w.record(w.queue.DeadLetter(ctx, job), func() { w.acked.deadLetters++ })
	}
}

func (w *workload) writeCache(ctx context.Context) {
	key := strconv.Itoa(w.acked.keys) // only this goroutine changes it
	w.record(w.cache.Put(ctx, key, []byte(key), 0), func() { w.acked.keys++ })
	sum, err := w.cache.Add(ctx, "hits", 1)
	w.record(err, func() { w.acked.counter = sum })
}

func (w *workload) snapshot() (l ledger) {
	w.record(nil, func() {
		l = w.acked
		l.records = maps.Clone(l.records)
	})
	return l
}

// advance waits for more writes of every kind, and returns all that has been acknowledged.
func (w *workload) advance(ctx context.Context) (now ledger) {
	old := w.snapshot()
	eventually(ctx, w.cluster.t, func() error {
		now = w.snapshot()
		if min(now.groupOffset-old.groupOffset, now.deadLetters-old.deadLetters, now.counter-old.counter) < 50 {
			return errors.New("the workload makes no progress")
		}
		return nil
	})
	return now
}

// check verifies that a restored cluster has everything in want and accepts writes.
func check(ctx context.Context, c cluster, want ledger) {
	t, cl := c.t, connect(ctx, c, kgo.ConsumeTopics(topic))
	defer cl.close()
	end := checkRecords(ctx, c, cl.kafka, want.records)
	var offsets kadm.OffsetResponses
	eventually(ctx, t, func() (err error) {
		offsets, err = kadm.NewClient(cl.kafka).FetchOffsets(ctx, group)
		return cmp.Or(err, offsets.Error())
	})
	if at := offsets[topic][0].At; at < want.groupOffset || at > end {
		t.Errorf("the group is at %d, want %d to %d", at, want.groupOffset, end)
	}
	var queue client.QueueInfo
	eventually(ctx, t, func() (err error) { queue, err = cl.queue.Describe(ctx, 0); return err })
	if queue.DeadLetters < want.deadLetters || queue.Position > end {
		t.Errorf("the queue is %+v, want %d dead letters and no position after %d", queue, want.deadLetters, end)
	}
	if settings := c.ctl(ctx, queueSettings); !bytes.Contains(settings, []byte("17")) {
		t.Errorf("the queue's attempt limit was lost:\n%s", settings)
	}
	var sum int64
	eventually(ctx, t, func() (err error) { sum, err = cl.cache.Counter(ctx, "hits"); return err })
	if sum < want.counter {
		t.Errorf("the counter is %d, want at least %d", sum, want.counter)
	}
	for i := range want.keys {
		var value []byte
		eventually(ctx, t, func() (err error) { value, err = cl.cache.Get(ctx, strconv.Itoa(i)); return err })
		if string(value) != strconv.Itoa(i) {
			t.Fatalf("key %d has the value %q", i, value)
		}
	}
}

// checkRecords appends a marker to each shard and reads up to it. It returns the marker's offset in shard 0.
func checkRecords(ctx context.Context, c cluster, kafka *kgo.Client, want map[position]string) (end int64) {
	for i := range int32(shards) {
		must(c.t, kafka.ProduceSync(ctx, &kgo.Record{Partition: i, Key: []byte("marker")}).FirstErr())
	}
	got := map[position]string{}
	for markers := 0; markers < shards; {
		must(c.t, ctx.Err())
		for r := range kafka.PollFetches(ctx).RecordsAll() {
			got[position{r.Partition, r.Offset}] = string(r.Value)
			if r.Key != nil {
				markers++
			}
			if r.Partition == 0 {
				end = r.Offset
			}
		}
	}
	for at, value := range want {
		if got[at] != value {
			c.t.Fatalf("%+v holds %q, want %q", at, got[at], value)
		}
	}
	c.t.Logf("found all %d acknowledged records among %d", len(want), len(got))
	return end
}
