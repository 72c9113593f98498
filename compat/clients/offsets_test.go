package clients

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/internal/testutil"
)

func TestOffsetsForTimestamps(t *testing.T) {
	topic, times := newTimestampedTopic(t)
	forEachClient(t, "timestamp-lookup", func(t *testing.T, c *driver.Client) {
		if got := call(t, c, agent.Request{Op: agent.OpWatermarks, Topic: topic}).Offsets; !slices.Equal(got, []int64{0, int64(len(times))}) {
			t.Errorf("start and end offsets = %v, want 0 and %d", got, len(times))
		}
		lookups := []int64{times[0] - 1000, times[0], times[4] - 500, times[4], times[9], times[9] + 3_600_000}
		got := call(t, c, agent.Request{Op: agent.OpOffsets, Topic: topic, Times: lookups}).Offsets
		want := []int64{0, 0, 4, 4, 9, -1}
		if c.Features.FutureIsEnd {
			want[5] = int64(len(times))
		}
		if !slices.Equal(got, want) {
			t.Errorf("offsets for timestamps = %v, want %v", got, want)
		}
	})
}

// newTimestampedTopic creates a topic with ten single-record batches, one second apart, starting an hour ago.
func newTimestampedTopic(t *testing.T) (topic string, times []int64) {
	t.Helper()
	topic = newTopic(t, 1, nil)
	cl := dial(t, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
	start := time.Now().Add(-time.Hour).Truncate(time.Second)
	for i := range 10 {
		at := start.Add(time.Duration(i) * time.Second)
		times = append(times, at.UnixMilli())
		if err := cl.ProduceSync(t.Context(), &kgo.Record{Value: fmt.Appendf(nil, "%d", i), Timestamp: at}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	return topic, times
}

func TestSeekAndListOffsets(t *testing.T) {
	topic, times := newTimestampedTopic(t)
	forEachClient(t, "seek", func(t *testing.T, c *driver.Client) {
		requireCanConsume(t, c)
		if got := call(t, c, agent.Request{Op: agent.OpWatermarks, Topic: topic}).Offsets; !slices.Equal(got, []int64{0, 10}) {
			t.Errorf("beginning and end offset %v, want 0 and 10", got)
		}
		for _, from := range []int64{agent.FromBeginning, 0, 7, 9} {
			got := call(t, c, agent.Request{Op: agent.OpConsume, Topic: topic, Assign: []int32{0}, From: from}).Records
			first := max(from, 0)
			if len(got) != int(10-first) {
				t.Fatalf("%d records from offset %d, want %d", len(got), from, 10-first)
			}
			for i, r := range got {
				if r.Offset != first+int64(i) || string(r.Value) != fmt.Sprint(r.Offset) || r.Timestamp != times[r.Offset] {
					t.Errorf("from %d: record %d is %d %q at %d", from, i, r.Offset, r.Value, r.Timestamp)
				}
			}
		}
		lookups := []int64{times[3], times[3] + 1, times[9] + 1}
		want := []int64{3, 4, -1}
		if c.Features.FutureIsEnd {
			want[2] = 10
		}
		if got := call(t, c, agent.Request{Op: agent.OpOffsets, Topic: topic, Times: lookups}).Offsets; !slices.Equal(got, want) {
			t.Errorf("offsets for timestamps = %v, want %v", got, want)
		}
	})
}

func TestConsumersSeeLogAppendTime(t *testing.T) {
	topic := newTopic(t, 1, map[string]string{"message.timestamp.type": "LogAppendTime"})
	before := time.Now().Truncate(time.Millisecond).UnixMilli()
	call(t, client(t, "franz-go"), agent.Request{Op: agent.OpProduce, Topic: topic, Codec: "zstd", Records: []agent.Record{
		{Value: []byte("a"), Timestamp: 1000}, {Value: []byte("b"), Timestamp: 2000},
	}})
	after := time.Now().UnixMilli()
	for _, b := range fetchBatches(t, topic, 0, 0) {
		if !b.appendTime {
			t.Errorf("batch at offset %d has no LogAppendTime bit", b.base)
		}
	}
	forEachClient(t, "log-append-time", func(t *testing.T, c *driver.Client) {
		requireCanConsume(t, c)
		got := call(t, c, agent.Request{Op: agent.OpConsume, Topic: topic, Assign: []int32{0}, From: agent.FromBeginning}).Records
		if len(got) != 2 {
			t.Fatalf("%d records, want 2", len(got))
		}
		if c.Features.NoAppendTime {
			if got[0].Timestamp != 1000 || got[1].Timestamp != 2000 {
				t.Errorf("timestamps = %d and %d, want the producer's 1000 and 2000", got[0].Timestamp, got[1].Timestamp)
			}
			skipUnsupported(t, "log-append-time", c, "ignores LogAppendTime and reports the producer's timestamps")
		}
		for _, r := range got {
			if r.Timestamp < before || r.Timestamp > after {
				t.Errorf("offset %d has timestamp %d, want between %d and %d", r.Offset, r.Timestamp, before, after)
			}
		}
	})
}

// Every client must reach the end of a topic whose first offsets were compacted away. Partition 0 has empty batches,
// which compaction keeps to preserve each producer's sequence number. Partition 1 has an offset gap. Partition 2
// ends with a control record.
func TestConsumeCompactedTopic(t *testing.T) {
	topic := newTopic(t, 3, map[string]string{
		"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0",
		"min.compaction.lag.ms": "0", "max.compaction.lag.ms": "1",
	})
	write := func(cl *kgo.Client, partition int32, round int) {
		t.Helper()
		var records []*kgo.Record
		for _, key := range []string{"a", "b", "c"} {
			// Segments roll by record timestamp, so space the rounds a minute apart.
			at := time.Now().Add(time.Duration(round-60) * time.Minute)
			records = append(records, &kgo.Record{Partition: partition, Key: []byte(key), Value: fmt.Appendf(nil, "%d", round), Timestamp: at})
		}
		if err := cl.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	producer := func(opts ...kgo.Opt) *kgo.Client {
		return dial(t, append(opts, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	}
	one := producer()
	for round := range 3 {
		write(producer(), 0, round)
		write(one, 1, round)
	}
	assign := []int32{0, 1, 2}
	txn := producer(kgo.TransactionalID("clients-compaction"))
	if err := txn.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	write(txn, 2, 0)
	if err := txn.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	// Compaction always removes the first round. It keeps the second while the third is in the active segment.
	var left []string // batches seen by the last poll, logged on failure
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("stored: ", strings.Join(left, "; "))
		}
	})
	testutil.EventuallyWithin(t, 60*time.Second, "the cleaner removes the overwritten records", func() bool {
		left = left[:0]
		gone := true
		for p := range int32(2) {
			for _, b := range fetchBatches(t, topic, p, 0) {
				left = append(left, fmt.Sprintf("partition %d, offsets %d to %d: %d records", p, b.base, b.last, b.count))
				gone = gone && (b.last >= 3 || b.count == 0)
			}
		}
		return gone
	})
	empty := 0
	for _, b := range fetchBatches(t, topic, 0, 0) {
		if b.count == 0 {
			empty++
		}
	}
	t.Logf("%d empty batches in partition 0", empty)
	forEachClient(t, "compaction", func(t *testing.T, c *driver.Client) {
		requireCanConsume(t, c)
		for _, p := range assign {
			for _, from := range []int64{agent.FromBeginning, 1, 2} {
				var got []int64
				for _, r := range call(t, c, agent.Request{Op: agent.OpConsume, Topic: topic, Assign: []int32{p}, From: from}).Records {
					got = append(got, r.Offset)
				}
				want := [][]int64{{3, 4, 5, 6, 7, 8}, {6, 7, 8}}
				if p == 2 {
					all := []int64{0, 1, 2}
					if c.Features.ShowsControl {
						suite.results.RecordLimitation("compaction", c.Name, "delivers transaction control records to the application")
						all = append(all, 3)
					}
					want = [][]int64{all[max(from, 0):]}
				}
				if !slices.ContainsFunc(want, func(w []int64) bool { return slices.Equal(got, w) }) {
					t.Errorf("partition %d from %d: offsets %v, want one of %v", p, from, got, want)
				}
			}
		}
	})
}
