package integration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/routing"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

const (
	writeOne   = "POST /topics/t/records"
	writeBatch = "POST /topics/t/batch"
	isNew      = `"duplicate":false`
	isRepeat   = `"duplicate":true`
)

var streamT = client.Stream{Name: "t"}

func withID(id string) string { return "Idempotency-Key: " + id }

// written is the response to a write, or an element of that to a batch.
type written struct {
	Partition, Offset int
	TimestampMs       int64 `json:"timestamp_ms"`
	Duplicate         bool
	Code              string
	Offsets           []written
}

func parseWritten(resp testhttp.Response) (w written) {
	_ = json.Unmarshal([]byte(resp.Body), &w) // another body has none of the fields
	return w
}

// expectRecords checks how many offsets the partitions of t have together.
func (c *httpCluster) expectRecords(want int64) {
	c.t.Helper()
	testutil.Within(c.t, time.Minute, func() error {
		ends, err := kadm.NewClient(c.kafka()).ListEndOffsets(c.t.Context(), "t")
		var got int64
		ends.Each(func(o kadm.ListedOffset) { got += o.Offset })
		if err = errors.Join(err, ends.Error()); err == nil && got != want {
			err = fmt.Errorf("the topic has %d records, want %d", got, want)
		}
		return err
	})
}

func (c *httpCluster) setConfig(name, value string) {
	results, err := kadm.NewClient(c.kafka()).AlterTopicConfigs(c.t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, "t")
	c.must(err)
	c.must(results[0].Err)
	time.Sleep(time.Second)
}

func TestWriteWithAnIDIsStoredOnceThroughAnyNodeAndProtocol(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 8)
		native := c.native()
		for i, key := range [][]byte{nil, {}, []byte("c1")} {
			request := writeOne + "?header=try:1"
			if key != nil {
				request += "&key=" + string(key)
			}
			// The same ID with another key is another record.
			first := c.via[i].Expect(200, isNew, request, "4200", withID("invoice-17"))
			want := strings.Replace(first.Body, isNew, isRepeat, 1)
			time.Sleep(time.Second)
			for _, via := range c.via {
				via.Expect(200, want, request+"&header=other:2&delay_ms=5", "4200", withID(`"invoice-17"`))
				via.Expect(422, "id_reused", request, "4201", withID("invoice-17"))
			}
			at := parseWritten(first)
			ack, err := native.PublishOnce(t.Context(), streamT, "invoice-17", client.Record{Key: key, Value: []byte("4200")})
			if err != nil || !ack.Duplicate || int(ack.Shard) != at.Partition || int(ack.Offset) != at.Offset {
				t.Errorf("key %q: got %+v, %v; want a repeat of %+v", key, ack, err, at)
			}
			if key == nil && at.Partition != int(routing.Jump([]byte("invoice-17"), 8)) {
				t.Errorf("a record without a key went to partition %d", at.Partition)
			}
			c.via[0].Expect(200, `"headers":[{"name":"try","value":"1"},{"name":"felix-id","value":"invoice-17"}]`,
				fmt.Sprintf("GET /topics/t/partitions/%d/records?from=%d", at.Partition, at.Offset), "")
		}
		c.expectRecords(3)
	})
}

func TestOnlyACheckedWriteIsTakenForARepeat(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		via := c.via[0]
		c.createTopic("t", 1)
		position := via.Expect(200, isNew, writeOne, "v", withID("a")).Body
		via.Expect(200, "", "POST /topics/t/queues/q/claim", "")
		via.Expect(200, "", "POST /topics/t/queues/q/cancel", position)

		if got := via.Expect(200, `"offset":1`, writeOne+"?header=felix-id:a", "v"); strings.Contains(got.Body, "duplicate") {
			t.Errorf("a write without an ID got %s", got.Body)
		}
		header := []kgo.RecordHeader{{Key: "felix-id", Value: []byte("a")}}
		c.must(c.kafka().ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("v"), Headers: header}).FirstErr())
		via.Expect(200, isNew, writeOne+"?header=felix-id:a", "v", withID("b"))
		via.Expect(200, `"headers":[{"name":"felix-id","value":"b"}]`, "GET /topics/t/partitions/0/records?from=3", "")

		described, err := kadm.NewClient(c.kafka()).DescribeProducers(t.Context(), kadm.TopicsSet{"t": {0: {}}})
		c.must(err)
		if producers := described.SortedProducers(); len(producers) != 1 {
			t.Errorf("got %+v, want only the Kafka producer", producers)
		}
	})
}

func TestBadIDsAreRejectedAndStoreNothing(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		via, longest := c.via[0], strings.Repeat("x", 255)
		c.createTopic("t", 2)
		for _, id := range []string{"", `""`, longest + "x"} {
			via.Expect(400, "1 to 255 bytes", writeOne, "v", withID(id))
			via.Expect(400, "1 to 255 bytes", writeBatch, `{"records":[{"value":null}]}`, withID(id))
			via.Expect(400, "1 to 255 bytes", "POST /topics/t", `{"records":[{}]}`, withID(id), confluentJSON)
		}
		via.Expect(400, "1 to 255 bytes", "POST /topics/new/records", "v", withID(""))
		via.Expect(404, "", "GET /topics/new/partitions", "")
		via.Expect(400, "repeated", writeOne, "v", withID("a"), withID("b"))
		via.Expect(400, "record 1: a record's ID", writeBatch, `{"records":[{"id":"a","value":null},{"id":"","value":null}]}`)
		via.Expect(400, "1 to 255 bytes", writeBatch, `{"records":[{"id":"`+longest+`x","value":null}]}`)
		via.Expect(400, "every record", writeBatch, `{"records":[{"id":"a","value":null},{"value":null}]}`)
		via.Expect(400, "every record", writeBatch, `{"records":[{"value":null},{"id":"a","value":null}]}`, withID("b"))
		via.Expect(400, "has no id", "POST /topics/t", `{"records":[{"id":"a"}]}`, confluentJSON)
		batchOf := func(n int) string {
			return `{"records":[` + strings.Repeat(`{"id":"`+longest+`","value":null},`, n-1) + `{"id":"last","value":null}]}`
		}
		via.Expect(400, "at most 1000", writeBatch, batchOf(1001))
		c.expectRecords(0)

		via.Expect(200, "", writeBatch, batchOf(1000))
		via.Expect(200, isRepeat, writeOne+"?tombstone=true", "", withID(`"`+longest+`"`))
		c.expectRecords(2)
	})
}

func TestEachRecordOfABatchHasItsOwnOutcome(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopicWith("t", 1, "compression.type", "zstd")
		c.via[0].Expect(200, "", writeBatch, `{"records":[{"id":"a","value":"1"},{"id":"b","value":"2"}]}`)
		for i, via := range c.via {
			got := parseWritten(via.Expect(500, "repeat the whole request", writeBatch,
				`{"records":[{"id":"a","value":"1"},{"id":"b","value":"other"},{"id":"c","value":"3"},{"id":"c","value":"3"}]}`))
			want := fmt.Sprintf("0 true , 0 false id_reused, 2 %v , 2 true , ", i > 0)
			var text string
			for _, o := range got.Offsets {
				text += fmt.Sprintf("%d %v %s, ", o.Offset, o.Duplicate, o.Code)
			}
			if text != want {
				t.Errorf("got %q, want %q", text, want)
			}
		}
		c.via[0].Expect(422, "id_reused", writeBatch, `{"records":[{"id":"b","value":"other"}]}`)
		c.via[0].Expect(200, `"value":"3"`, "GET /topics/t/partitions/0/records?from=2", "")
		c.expectRecords(3)
	})
}

func TestIdempotencyKeyCoversEachRecordOfABatch(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 8)
		const n = 1500 // more than one operation takes
		body := `{"records":[` + strings.Repeat(`{"value":"same"},`, n-1) + `{"value":null}]}`
		first := c.via[0].Expect(200, isNew, writeBatch, body, withID("a"))
		at := parseWritten(first).Offsets
		if at[n-1].Partition != at[0].Partition || at[n-1].Offset != n-1 {
			t.Errorf("records without keys are not in order: the first is %+v, and the last %+v", at[0], at[n-1])
		}
		c.via[0].Expect(200, strings.ReplaceAll(first.Body, isNew, isRepeat), writeBatch, body, withID("a"))
		c.via[0].Expect(200, `"value":"a/7"`, fmt.Sprintf("GET /topics/t/partitions/%d/records?from=7", at[0].Partition), "")

		const proxied = `{"records":[{"key":"k","value":1},{"value":2}]}`
		want := c.via[0].Expect(200, "", "POST /topics/t", proxied, confluentJSON, withID("b")).Body
		c.via[0].Expect(200, want, "POST /topics/t", proxied, confluentJSON, withID("b"))
		c.expectRecords(n + 2)
	})
}

func TestHeaderIsIgnoredAndAnExplicitIDRejectedWhereIDsAreUnavailable(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		via := c.via[0]
		c.createTopicWith("t", 1, "felix.id.window.ms", "0")
		c.Nodes[0].CallAPI("POST", "/v1/tenants/default/namespaces/default/streams",
			map[string]any{"stream": "memory", "shards": 1, "durable": false})
		native := c.native()
		for topic, reason := range map[string]string{"t": "felix.id.window.ms", "memory": "durable"} {
			for _, id := range []string{"a", "a", ""} {
				if got := via.Expect(200, "", "POST /topics/"+topic+"/records", "v", withID(id)); strings.Contains(got.Body, "duplicate") {
					t.Errorf("%s: got %s", topic, got.Body)
				}
			}
			via.Expect(400, reason, "POST /topics/"+topic+"/batch", `{"records":[{"id":"a","value":null}]}`)
			_, err := native.PublishOnce(t.Context(), client.Stream{Name: topic}, "a", client.Record{})
			if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(err.Error(), reason) {
				t.Errorf("%s: got %v", topic, err)
			}
		}
		c.expectRecords(3)

		c.setConfig("felix.id.window.ms", "60000")
		_, err := native.PublishOnce(t.Context(), streamT, "a", client.Record{Value: []byte("v")})
		c.must(err)
		time.Sleep(59 * time.Second)
		via.Expect(200, isRepeat, writeOne, "v", withID("a"))
		time.Sleep(2 * time.Second)
		via.Expect(200, isNew, writeOne, "v", withID("a"))
	})
}

func TestRepeatAfterAddedPartitionsIsRecognizedInItsPartition(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 1)
		native := c.native()
		_, err := native.PublishOnce(t.Context(), streamT, "a", client.Record{Value: []byte("v")})
		c.must(err)
		_, err = kadm.NewClient(c.kafka()).UpdatePartitions(t.Context(), 64, "t")
		c.must(err)
		c.via[0].Expect(200, isRepeat, writeOne+"?partition=0", "v", withID("a"))

		// The client has cached the old number of partitions, but must agree with the other senders.
		at := parseWritten(c.via[0].Expect(200, isNew, writeOne, "v", withID("b")))
		ack, err := native.PublishOnce(t.Context(), streamT, "b", client.Record{Value: []byte("v")})
		if err != nil || !ack.Duplicate || at.Partition == 0 {
			t.Errorf("got %+v, %v; want a repeat of %+v", ack, err, at)
		}
	})
}

func TestIDOfAnOfflinePartitionGoesToNoOther(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		admin := kadm.NewClient(c.kafka())
		_, err := admin.CreateTopic(t.Context(), 3, 1, nil, "t")
		c.must(err)
		at := parseWritten(c.via[0].Expect(200, isNew, writeOne, "v", withID("a")))
		victim := c.leaderOf(at.Partition)
		c.Nodes[victim].Kill()
		time.Sleep(time.Minute)
		via := c.via[(victim+1)%3]
		via.Expect(503, "unavailable", writeOne, "v", withID("a"))
		via.Expect(200, "", writeOne, "without an ID")
	})
}

// leaderOf returns the index of the node that leads a partition of t.
func (c *httpCluster) leaderOf(partition int) int {
	owners, err := c.native().Owners(c.t.Context(), streamT)
	c.must(err)
	for i, n := range c.Nodes {
		if n.ID() == owners[partition].NodeID {
			return i
		}
	}
	c.t.Fatalf("the partition has no leader: %+v", owners)
	return 0
}

func TestFullTableRejectsOnlyNewIDsAndIsReported(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		via := c.via[0]
		c.createTopic("t", 1)
		body := `{"records":[` + strings.Repeat(`{"value":null},`, 999) + `{"value":null}]}`
		status := func() string { return string(c.Nodes[0].CallAPI("GET", "/v1/placement/replication?limit=1", nil)) }
		const warning = "will reject new record IDs"
		var resp testhttp.Response
		batches, warnedAt := 0, 0
		for ; ; batches++ {
			if resp = via.Call(writeBatch, body, withID(fmt.Sprint(batches))); resp.Status != 200 {
				break
			}
			if warnedAt == 0 && strings.Contains(status(), warning) {
				warnedAt = batches
			}
		}
		if warnedAt < batches*7/10 || warnedAt > batches*9/10 {
			t.Errorf("status warned after %d of %d batches", warnedAt, batches)
		}
		stored := int64(1000*batches + strings.Count(resp.Body, isNew))
		resp = via.Expect(429, "felix.id.window.ms, which is 3600000", writeOne, "v", withID("new"))
		if !strings.Contains(resp.Body, "memory_budget_bytes") || !strings.Contains(status(), "share of record_ids") {
			t.Errorf("the limit is not explained: %s, %s", resp.Body, status())
		}
		_, err := c.native().PublishOnce(t.Context(), streamT, "new", client.Record{})
		if !errors.Is(err, client.ErrLimitExceeded) || errors.Is(err, client.ErrOutcomeUnknown) {
			t.Errorf("got %v", err)
		}
		via.Expect(200, isRepeat, writeBatch, body, withID("0"))
		via.Expect(400, "record 0", writeOne+"?delay_ms=31536000000", "v", withID("invalid"))
		via.Expect(200, "", writeOne, "without an ID")
		c.expectRecords(stored + 1)

		c.setConfig("felix.id.window.ms", "500")
		via.Expect(200, isNew, writeOne, "v", withID("new"))
	}, servertest.WithSetting("memory_budget_bytes", "67108864"))
}

func TestRecordsThatWereReadAreWrittenBackExactly(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("source", 2)
		now := time.Now()
		c.must(c.kafka(kgo.RecordPartitioner(kgo.ManualPartitioner())).ProduceSync(t.Context(),
			&kgo.Record{Topic: "source", Partition: 1, Key: []byte{0xff}, Timestamp: now.Add(-48 * time.Hour)},
			&kgo.Record{Topic: "source", Partition: 1, Value: []byte("v"), Timestamp: now.Add(-72 * time.Hour), Headers: []kgo.RecordHeader{{Key: "h"}}},
		).FirstErr())
		read := func(topic string) string {
			var page struct{ Records json.RawMessage }
			c.must(json.Unmarshal([]byte(c.via[0].Expect(200, "", "GET /topics/"+topic+"/partitions/1/records", "").Body), &page))
			return `{"records":` + string(page.Records) + `}`
		}
		original, old := read("source"), fmt.Sprint(`"timestamp_ms":`, now.Add(-72*time.Hour).UnixMilli())
		for i, via := range c.via {
			topic := fmt.Sprint("copy-", i)
			c.createTopic(topic, 2)
			via.Expect(200, old, "POST /topics/"+topic+"/batch", original)
			if got := read(topic); got != original {
				t.Errorf("got %s, want %s", got, original)
			}
		}

		// An old timestamp does not expire the ID.
		c.createTopic("t", 2)
		c.via[0].Expect(200, old+","+isNew, writeBatch, original, withID("import"))
		c.via[1].Expect(200, old+","+isRepeat, writeBatch, original, withID("import"))

		future := fmt.Sprintf(`{"records":[{"partition":0,"value":null},{"partition":1,"timestamp_ms":%d,"value":null}]}`, now.Add(2*time.Hour).UnixMilli())
		c.via[0].Expect(400, "record 1", writeBatch, future)
		c.via[0].Expect(400, "timestamp_ms", writeBatch, `{"records":[{"timestamp_ms":-2,"value":null}]}`)
		c.expectRecords(2)
		expectNow := func(body string, headers ...string) {
			t.Helper()
			if got := parseWritten(c.via[0].Expect(200, "", writeBatch, body, headers...)); got.Offsets[0].TimestampMs < now.UnixMilli() {
				t.Errorf("%s: got %+v, want the current time", body, got)
			}
		}
		expectNow(`{"records":[{"timestamp_ms":0,"value":null},{"timestamp_ms":1,"value":null}]}`)
		c.setConfig("message.timestamp.type", "LogAppendTime")
		expectNow(original)
		expectNow(original, withID("again"))
	})
}

func TestConcurrentRepeatsAreStoredOnceAcrossKillsMovesCompactionAndTrims(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		admin := kadm.NewClient(c.kafka())
		_, err := admin.CreateTopic(t.Context(), 1, 3,
			map[string]*string{"cleanup.policy": new("compact,delete"), "segment.ms": new("1000")}, "t")
		c.must(err)
		native := c.native()
		// Each sender writes the same IDs through its own node. The last one uses the Go client.
		const senders, idsPerStep = 4, 20
		send := func(sender, n int) (offset int, ok bool) {
			id, key := fmt.Sprint(n), fmt.Sprint(n%3)
			if sender == len(c.via) {
				ack, err := native.PublishOnce(t.Context(), streamT, id, client.Record{Key: []byte(key), Value: []byte(id)})
				return int(ack.Offset), err == nil
			}
			resp := c.via[sender].Call(writeOne+"?key="+key, id, withID(id))
			return parseWritten(resp).Offset, resp.Status == 200
		}
		end := 0
		during := func(name string, fault func()) {
			end += idsPerStep
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			var wg sync.WaitGroup
			for sender := range senders {
				wg.Go(func() {
					for n := end - idsPerStep; n < end && ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
						// A sender waits for each ID before the next one, so the IDs are stored in order.
						if offset, ok := send(sender, n); !ok {
							time.Sleep(time.Second)
						} else if n++; offset != n-1 {
							t.Errorf("%s: the ID %d got the offset %d", name, n-1, offset)
						}
					}
				})
			}
			time.Sleep(50 * time.Millisecond)
			fault()
			wg.Wait()
			for n := range end {
				if offset, ok := send(n%senders, n); !ok || offset != n {
					t.Fatalf("after %s: the repeat of %d got the offset %d, or failed", name, n, offset)
				}
			}
			c.expectRecords(int64(end))
		}
		killLeader := func() {
			leader := c.Nodes[c.leaderOf(0)]
			leader.Kill()
			time.Sleep(30 * time.Second)
			leader.Restart()
			time.Sleep(time.Minute)
		}
		// moveTo leaves one replica on a node, which has had none, so that it gets only what the log still has.
		moveTo := func(brokers ...int32) {
			_, err := admin.AlterPartitionAssignments(t.Context(), kadm.AlterPartitionAssignmentsReq{"t": {0: brokers}})
			c.must(err)
			testutil.Within(t, 5*time.Minute, func() error {
				topics, err := admin.ListTopics(t.Context(), "t")
				if p := topics["t"].Partitions[0]; err == nil && (len(p.ISR) != len(brokers) || len(brokers) == 1 && p.Leader != brokers[0]) {
					err = fmt.Errorf("not moved yet: %+v", p)
				}
				return err
			})
		}
		listed, err := admin.ListBrokers(t.Context())
		c.must(err)
		brokers := listed.NodeIDs()

		during("a kill", killLeader)
		during("compaction", func() {
			testutil.Within(t, 10*time.Minute, func() error {
				if n := len(c.via[0].Call("GET /topics/t/partitions/0/records", "").Records()); n == 0 || n >= idsPerStep {
					return fmt.Errorf("%d records are left", n)
				}
				return nil
			})
		})
		during("a move", func() { moveTo(brokers[0]); moveTo(brokers[1]) })
		during("a trim", func() {
			deleted, err := admin.DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: int64(end - idsPerStep)}}})
			c.must(errors.Join(err, deleted.Error()))
			moveTo(brokers[2])
		})
		during("a second kill", func() { moveTo(brokers...); killLeader() })
	}, servertest.WithSetting("FELIX_DURABLE_RETENTION_INTERVAL_SECONDS", "1"))
}

func TestSearchForTheIDsOfAnInvalidBatchUsesNoQuota(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopic("t", 1)
		c.Nodes[0].CallAPI("PATCH", "/v1/tenants/default/quota", map[string]any{"publish_records_per_second": 10})
		time.Sleep(time.Second)
		body := `{"records":[` + strings.Repeat(`{"value":null},`, 2500) + `{"delay_ms":31536000000,"value":null}]}`
		c.via[0].Expect(400, "record 2500", writeBatch, body, withID("a"))
		c.via[0].Expect(200, isNew, writeOne, "v", withID("b"))

		c.via[0].Expect(200, "", writeBatch, `{"records":[`+strings.Repeat(`{"value":null},`, 500)+`{"value":null}]}`)
		c.via[0].Expect(429, "quota_exceeded", writeBatch, body, withID("a")) // a tenant in debt gets no search
	})
}

func TestCounterAddWithAnIDIsAppliedOnceThroughAnyNode(t *testing.T) {
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createCache("wallets")
		const add = "POST /caches/wallets/counters/anna"
		c.via[0].Expect(200, `{"value":42,"duplicate":false}`, add, `{"delta":42}`, withID("a"))
		for _, via := range c.via {
			via.Expect(200, `{"value":42,"duplicate":true}`, add, `{"delta":42}`, withID("a"))
			via.Expect(422, "id_reused", add, `{"delta":1}`, withID("a"))
		}
		c.via[0].Expect(200, `{"value":43}`, add, `{"delta":1}`)
	})
}
