package clients

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/internal/testutil"
)

func TestKcatShellPipeline(t *testing.T) {
	topic := newTopic(t, 3, nil)
	forClient(t, "kcat-pipe", client(t, "kcat"), func(t *testing.T, _ *driver.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		shell := func(line string) string {
			out, err := exec.CommandContext(ctx, "sh", "-c", line).CombinedOutput()
			if err != nil {
				t.Fatalf("%s: %v\n%s", line, err, out)
			}
			return string(out)
		}
		shell(fmt.Sprintf(`printf 'a\nb\nc\n' | kcat -b %s -P -t %s -p 0 -X acks=all`, suite.addr, topic))
		got := shell(fmt.Sprintf(`kcat -b %s -C -t %s -p 0 -o beginning -e -q -f '%%o %%s\n'`, suite.addr, topic))
		if want := "0 a\n1 b\n2 c\n"; got != want {
			t.Errorf("read %q, want %q", got, want)
		}
	})
}

func TestAcksZeroStoresAllRecordsInOrder(t *testing.T) {
	topic := newTopic(t, int32(len(suite.clients)), nil)
	config := map[string]map[string]string{"java": {"acks": "0", "enable.idempotence": "false"}}
	for i, c := range suite.clients {
		forClient(t, "acks-zero", c, func(t *testing.T, c *driver.Client) {
			settings := config[c.Name]
			if settings == nil {
				settings = map[string]string{"acks": "0"}
			}
			records := make([]agent.Record, 1000)
			for n := range records {
				records[n] = agent.Record{Partition: int32(i), Value: fmt.Appendf(nil, "%d", n)}
			}
			call(t, c, agent.Request{Op: agent.OpProduce, Topic: topic, Records: records, Config: settings})
			franz := client(t, "franz-go")
			testutil.EventuallyWithin(t, 10*time.Second, "1000 records are stored", func() bool {
				return call(t, franz, agent.Request{Op: agent.OpWatermarks, Topic: topic, Partition: int32(i)}).Offsets[1] >= 1000
			})
			got := call(t, franz, agent.Request{Op: agent.OpConsume, Topic: topic, Assign: []int32{int32(i)}, From: agent.FromBeginning}).Records
			if len(got) != 1000 {
				t.Fatalf("%d records stored, want 1000", len(got))
			}
			for n, r := range got {
				if string(r.Value) != strconv.Itoa(n) {
					t.Fatalf("offset %d holds %q", n, r.Value)
				}
			}
		})
	}
}

// Stored batches must have a producer ID, epoch 0 and consecutive sequence numbers.
func TestIdempotentProducer(t *testing.T) {
	const count = 300
	topic := newTopic(t, int32(len(suite.clients)), nil)
	for i, c := range suite.clients {
		if reason := c.Features.NoIdempotence; reason != "" {
			suite.results.RecordLimitation("idempotent", c.Name, reason)
			continue
		}
		forClient(t, "idempotent", c, func(t *testing.T, c *driver.Client) {
			records := make([]agent.Record, count)
			for n := range records {
				records[n] = agent.Record{Partition: int32(i), Value: fmt.Appendf(nil, "%d", n)}
			}
			call(t, c, agent.Request{Op: agent.OpProduce, Topic: topic, Records: records, Config: map[string]string{"enable.idempotence": "true"}})
			next := map[int64]int32{} // producer ID -> next expected sequence number
			for _, b := range fetchBatches(t, topic, int32(i), 0) {
				if b.producer < 0 || b.epoch != 0 || b.sequence != next[b.producer] {
					t.Errorf("batch at offset %d: producer %d, epoch %d, sequence %d, want a producer, 0, %d", b.base, b.producer, b.epoch, b.sequence, next[b.producer])
				}
				next[b.producer] += b.count
			}
			got := call(t, client(t, "franz-go"), agent.Request{Op: agent.OpConsume, Topic: topic, Assign: []int32{int32(i)}, From: agent.FromBeginning}).Records
			if len(got) != count {
				t.Fatalf("%d records stored, want %d", len(got), count)
			}
			for n, r := range got {
				if string(r.Value) != strconv.Itoa(n) {
					t.Fatalf("offset %d holds %q", n, r.Value)
				}
			}
		})
	}
}

// The producer sends a 300 kB batch to a topic limited to 100 kB. It splits the batch only on MESSAGE_TOO_LARGE.
func TestJavaSplitsOversizedBatch(t *testing.T) {
	topic := newTopic(t, 1, map[string]string{"max.message.bytes": "100000"})
	forClient(t, "batch-split", client(t, "java"), func(t *testing.T, c *driver.Client) {
		res := call(t, c, agent.Request{Op: "java.split", Topic: topic})
		if res.Metrics["batch-split-total"] < 1 {
			t.Errorf("batch-split-total is %v, want at least 1", res.Metrics["batch-split-total"])
		}
		if len(res.Offsets) != 150 {
			t.Errorf("%d records acknowledged, want 150", len(res.Offsets))
		}
		got := call(t, client(t, "franz-go"), agent.Request{Op: agent.OpConsume, Topic: topic, Assign: []int32{0}, From: agent.FromBeginning}).Records
		if len(got) != 150 {
			t.Fatalf("%d records stored, want 150", len(got))
		}
		for i, r := range got {
			if !bytes.HasPrefix(r.Value, fmt.Appendf(nil, "%d/", i)) || res.Offsets[i] != r.Offset {
				t.Fatalf("record %d at offset %d begins %.10q, acknowledged at %d", i, r.Offset, r.Value, res.Offsets[i])
			}
		}
	})
}

func TestJavaProducesMillionRecordsInOrder(t *testing.T) {
	const partitions, count = 4, 1_000_000
	topic := newTopic(t, partitions, nil)
	forClient(t, "bulk-produce", client(t, "java"), func(t *testing.T, c *driver.Client) {
		res := call(t, c, agent.Request{Op: "java.bulk", Topic: topic, Partitions: partitions, From: count})
		if res.Offsets[0] != count {
			t.Fatalf("%d records acknowledged, want %d", res.Offsets[0], count)
		}
		assign := map[int32]kgo.Offset{}
		for p := range int32(partitions) {
			assign[p] = kgo.NewOffset().AtStart()
		}
		cl := dial(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: assign}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var next [partitions]int64
		for total := 0; total < count; {
			fetches := cl.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				t.Fatalf("after %d records: %v", total, err)
			}
			fetches.EachRecord(func(r *kgo.Record) {
				if want := next[r.Partition]; r.Offset != want || string(r.Value) != strconv.FormatInt(want, 10) {
					t.Fatalf("partition %d: %q at offset %d, want %d", r.Partition, r.Value, r.Offset, want)
				}
				next[r.Partition]++
				total++
			})
		}
		for p := range int32(partitions) {
			if end := call(t, client(t, "franz-go"), agent.Request{Op: agent.OpWatermarks, Topic: topic, Partition: p}).Offsets[1]; end != count/partitions {
				t.Errorf("partition %d ends at %d, want %d", p, end, count/partitions)
			}
		}
	})
}
