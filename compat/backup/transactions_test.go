package backup

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Each transaction writes its number to every shard of a compacted topic, with its producer as the key.
func TestRestoreUnderLoadHasWholeTransactions(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	t.Setenv("FELIX_DURABLE_RETENTION_INTERVAL_SECONDS", "1") // the interval of compaction
	location, c := t.TempDir(), startCluster(ctx, t, 3)
	admin := connect(ctx, c)
	_, err := kadm.NewClient(admin.kafka).CreateTopic(ctx, shards, -1, map[string]*string{
		"cleanup.policy": new("compact"), "segment.ms": new("100"), "min.cleanable.dirty.ratio": new("0.01"),
	}, topic)
	must(t, err)
	admin.close()

	loading, stop := context.WithCancel(ctx)
	defer stop()
	var wg sync.WaitGroup
	var commits atomic.Int64
	for i := range 4 {
		cl := connect(ctx, c, kgo.TransactionalID(strconv.Itoa(i)))
		wg.Go(func() {
			defer cl.close()
			for n := 0; cl.kafka.BeginTransaction() == nil; n++ {
				var records []*kgo.Record
				for shard := range int32(shards) {
					records = append(records, &kgo.Record{Partition: shard, Key: fmt.Append(nil, i), Value: fmt.Append(nil, n)})
				}
				if cl.kafka.ProduceSync(loading, records...).FirstErr() != nil ||
					cl.kafka.EndTransaction(loading, kgo.TryCommit) != nil {
					return
				}
				commits.Add(1)
			}
		})
	}
	var last summary
	for range 3 {
		want := commits.Load() + 200
		eventually(ctx, t, func() error {
			if n := commits.Load(); n < want {
				return fmt.Errorf("the producers stopped after %d commits", n)
			}
			return nil
		})
		last = c.backUp(ctx, location)
	}
	stop()
	wg.Wait()
	c.destroy()
	c.restore(ctx, location, last.ID, nil)

	cl := connect(ctx, c, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer cl.close()
	var latest [shards]map[string]string
	for shard := range int32(shards) {
		latest[shard] = map[string]string{}
		must(t, cl.kafka.ProduceSync(ctx, &kgo.Record{Partition: shard, Key: []byte("end"), Value: []byte("end")}).FirstErr())
	}
	for shard := range latest {
		for ; latest[shard]["end"] == ""; must(t, ctx.Err()) {
			cl.kafka.PollFetches(ctx).EachRecord(func(r *kgo.Record) { latest[r.Partition][string(r.Key)] = string(r.Value) })
		}
		if len(latest[shard]) < 2 || !maps.Equal(latest[shard], latest[0]) {
			t.Errorf("shard %d has %v, but shard 0 has %v", shard, latest[shard], latest[0])
		}
	}
}
