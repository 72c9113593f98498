package raw_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID:   "fetch.wake-up",
		What: "fetch at the end with max_wait 10 s, then one record is produced",
		Want: "delivered immediately",
	},
	Case{
		ID:   "fetch.min-bytes",
		What: "min_bytes 1 MiB, max_wait 300 ms, 100 bytes available",
		Want: "the records, after about 300 ms",
	},
	Case{
		ID:   "fetch.empty",
		What: "fetch at the end of an empty topic, max_wait 0",
		Want: "immediately; 0, records of length 0, watermarks 0 0 0",
	},
	Case{
		ID:   "fetch.end",
		What: "fetch at the log end of a topic with data, max_wait 0",
		Want: "immediately; 0, records of length 0, watermarks 3 3 0",
	},
	Case{
		ID:   "fetch-limits.large",
		What: "max_bytes 1 and partition_max_bytes 1, batch of 500 KiB",
		Want: "the whole batch",
	},
	Case{
		ID:   "fetch-limits.sum",
		What: "three partitions, max_bytes below their sum",
		Want: "first batch complete, the rest within the limit; all partitions progress",
	},
	Case{
		ID:   "fetch-limits.partition",
		What: "two batches of 10 KB in a partition, partition_max_bytes 15 KB",
		Want: "one whole batch",
	},
	Case{
		ID:   "fetch.middle",
		What: "fetch offset in the middle of a batch",
		Want: "the batch from its base, franz-go shows records from the offset",
	},
	Case{ID: "fetch-range.below", What: "fetch below the log start", Want: "OFFSET_OUT_OF_RANGE (1)"},
	Case{ID: "fetch-range.above", What: "fetch above the log end", Want: "OFFSET_OUT_OF_RANGE (1)"},
	Case{ID: "fetch-range.negative", What: "fetch at -5", Want: "OFFSET_OUT_OF_RANGE (1)"},
	Case{ID: "fetch-topic-id.ids", What: "Fetch v13 with the id from Metadata", Want: "0, data"},
	Case{ID: "fetch-topic-id.unknown", What: "Fetch v13 with an unknown id", Want: "UNKNOWN_TOPIC_ID (100)"},
	Case{
		ID:   "fetch-topic-id.recreated",
		What: "Fetch v13 with the old id after delete and re-create",
		Want: "UNKNOWN_TOPIC_ID (100)",
	},
	Case{
		ID:   "fetch.consumer",
		What: "DeleteRecords passes a consumer's position: Fetch error; log start offset; franz-go reset to earliest",
		Want: "OFFSET_OUT_OF_RANGE (1); log start 6; resumes at 6",
	},
	Case{
		ID:   "fetch.gap",
		What: "compacted log: fetch at an offset that was compacted away",
		Want: "the next batch; franz-go reads to the end",
	},
	Case{ID: "fetch.null", What: "records field of an empty Fetch response, v4 to v12", Want: "empty, not null"},
	Case{
		ID:   "fetch.errors",
		What: "Fetch with an unknown partition; unknown topic; out-of-range offset; future leader epoch",
		Want: "UNKNOWN_TOPIC_OR_PARTITION (3); UNKNOWN_TOPIC_OR_PARTITION (3); OFFSET_OUT_OF_RANGE (1); " +
			"UNKNOWN_LEADER_EPOCH (75)",
	},
	Case{ID: "fetch.error-fields", What: "watermarks returned for an unknown partition", Want: "partition 7, -1 -1 -1"},
	Case{
		ID:   "read-committed.empty",
		What: "read_committed fetch of a log emptied by DeleteRecords",
		Want: "0, watermarks 3 3 3, aborted list not null, no records",
	},
	Case{
		ID:   "read-committed.aborted",
		What: "aborted transactions list with read_uncommitted; with read_committed",
		Want: "null; empty",
	},
	Case{
		ID:   "fetch-limits.min-bytes",
		What: "Fetch with min_bytes above partition_max_bytes and max_wait 10 s",
		Want: "immediately",
	},
	Case{
		ID:   "fetch-limits.total",
		What: "Fetch 60 MB from three partitions with no client-side size limits",
		Want: "at most fetch.max.bytes (55 MiB) and one batch",
	},
	Case{
		ID:   "fetch-topic-id.zero-id",
		What: "Fetch v13 with a zero topic ID; with a zero ID in forgotten_topics",
		Want: "UNKNOWN_TOPIC_ID (100); served",
	},
	Case{
		ID:        "fetch-limits.max-wait",
		What:      "fetch with max_wait of an hour and nothing to fetch",
		Want:      "response after about 30 s",
		OnlyFelix: "Kafka does not cap max_wait",
	},
	Case{
		ID:   "fetch-limits.order",
		What: "partitions in the response to a three-partition Fetch",
		Want: "partitions 0 1 2",
	},
	Case{ID: "fetch-limits.replica", What: "Fetch v12 with replica id 5", Want: "rejected"},
)

// formatWatermarks formats a Fetch result's high watermark, last stable offset and log start offset.
func formatWatermarks(p kmsg.FetchResponseTopicPartition) string {
	return fmt.Sprintf("%d %d %d", p.HighWatermark, p.LastStableOffset, p.LogStartOffset)
}

// timed runs f and reports how long it took.
func timed(f func()) time.Duration {
	begin := time.Now()
	f()
	return time.Since(begin)
}

// formatDelay returns "after about N ms" if d is close to want, allowing for a slow machine. Otherwise it reports the
// actual delay.
func formatDelay(d, want time.Duration) string {
	if d < want-20*time.Millisecond || d > want+1500*time.Millisecond {
		return fmt.Sprintf("after %v", d.Round(time.Millisecond))
	}
	return fmt.Sprintf("after about %d ms", want.Milliseconds())
}

func TestFetchWakesOnProduce(t *testing.T) {
	c, d := dial(t), dial(t)
	topic := c.newTopic(1)
	req := fetchRequest(topic, 0, 0)
	req.MaxWaitMillis = 10000
	id, err := c.Send(req)
	if err != nil {
		t.Fatal(err)
	}
	// A round trip on the second connection lets the fetch start waiting. The fetch must not block that connection.
	d.metadata(9, topic)
	begin := time.Now()
	d.mustProduce(topic, 0, valueBatch("x"))
	resp, err := c.Receive(req, id)
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprintf("after %v", time.Since(begin))
	if p := resp.(*kmsg.FetchResponse).Topics[0].Partitions[0]; len(p.RecordBatches) > 0 && p.HighWatermark == 1 &&
		time.Since(begin) < time.Second {
		got = "delivered immediately"
	}
	expect(t, "fetch.wake-up", got)
}

func TestFetchWaitsForMinBytes(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("x"))
	req := fetchRequest(topic, 0, 0)
	req.MinBytes, req.MaxWaitMillis = 1<<20, 300
	var p kmsg.FetchResponseTopicPartition
	d := timed(func() { p = c.fetchOne(req) })
	got := "no records, "
	if len(p.RecordBatches) > 0 {
		got = "the records, "
	}
	expect(t, "fetch.min-bytes", got+formatDelay(d, 300*time.Millisecond))
	req.Topics[0].Partitions[0].PartitionMaxBytes, req.MaxBytes, req.MaxWaitMillis = 10, 10, 10000
	d = timed(func() { c.fetchOne(req) })
	got = "immediately"
	if d > 2*time.Second {
		got = formatDelay(d, 10*time.Second)
	}
	expect(t, "fetch-limits.min-bytes", got)
}

func TestFetchAtLogEnd(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	summarize := func(offset int64) string {
		var p kmsg.FetchResponseTopicPartition
		d := timed(func() { p = c.fetch(topic, 0, offset) })
		when := "immediately"
		if d > time.Second {
			when = d.String()
		}
		records := fmt.Sprintf("records of length %d", len(p.RecordBatches))
		if p.RecordBatches == nil {
			records = "null records"
		}
		return fmt.Sprintf("%s; %s, %s, watermarks %s", when, codeName(p.ErrorCode), records, formatWatermarks(p))
	}
	expect(t, "fetch.empty", summarize(0))
	c.mustProduce(topic, 0, valueBatch("a", "b", "c"))
	expect(t, "fetch.end", summarize(3))
	got := "empty, not null"
	for version := int16(4); version <= 12; version++ {
		req := fetchRequest(topic, 0, 3)
		req.Version = version
		if p := c.fetchOne(req); p.RecordBatches == nil || len(p.RecordBatches) != 0 {
			got = fmt.Sprintf("v%d: %v", version, p.RecordBatches)
		}
	}
	expect(t, "fetch.null", got)
}

func TestFetchReturnsOversizedFirstBatch(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	batch := batchOfSize(500 << 10)
	c.mustProduce(topic, 0, batch)
	c.mustProduce(topic, 0, valueBatch("next"))
	req := fetchRequest(topic, 0, 0)
	req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes = 1, 1
	p := c.fetchOne(req)
	got := fmt.Sprintf("%d bytes", len(p.RecordBatches))
	if len(p.RecordBatches) == len(batch) && bytes.Equal(p.RecordBatches[21:], batch[21:]) {
		got = "the whole batch"
	}
	expect(t, "fetch-limits.large", got)
}

func TestFetchSizeLimits(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(3)
	const size = 10_000
	for partition := range int32(3) {
		for range 2 {
			c.mustProduce(topic, partition, batchOfSize(size))
		}
	}
	offsets := map[int32]int64{}
	got, rounds := "first batch complete, the rest within the limit", 0
	var seen []string
	for ; rounds < 6; rounds++ {
		req := fetchRequest(topic, 0, offsets[0])
		req.MaxBytes = 25_000
		req.Topics[0].Partitions = nil
		for i := range int32(3) { // rotate the partition order, as real clients do
			partition := (i + int32(rounds)) % 3
			rp := fetchPartition(partition, offsets[partition])
			rp.PartitionMaxBytes = 15_000
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, rp)
		}
		total := 0
		resp := do[*kmsg.FetchResponse](c, req)
		for _, p := range resp.Topics[0].Partitions {
			if rounds == 0 {
				seen = append(seen, fmt.Sprint(p.Partition))
			}
			stored, err := raw.ParseBatches(p.RecordBatches)
			if err != nil {
				t.Logf("partial batch in partition %d: %v", p.Partition, err)
			}
			total += len(p.RecordBatches)
			if p.Partition == int32(rounds)%3 && len(stored) != 1 && offsets[p.Partition] < 2 {
				got = fmt.Sprintf("%d batches of the first partition", len(stored))
			}
			offsets[p.Partition] += int64(len(stored))
		}
		if total > 25_000 {
			got = fmt.Sprintf("%d bytes", total)
		}
	}
	if offsets[0] == 2 && offsets[1] == 2 && offsets[2] == 2 {
		got += "; all partitions progress"
	}
	expect(t, "fetch-limits.sum", got)
	slices.Sort(seen)
	expect(t, "fetch-limits.order", "partitions "+strings.Join(seen, " "))
	req := fetchRequest(topic, 0, 0)
	req.Topics[0].Partitions[0].PartitionMaxBytes = 15_000
	p := c.fetchOne(req)
	stored, err := raw.ParseBatches(p.RecordBatches)
	one := fmt.Sprintf("%d batches, %d bytes, %v", len(stored), len(p.RecordBatches), err)
	if len(stored) == 1 && len(stored[0].Raw) == size { // Kafka may append part of the second batch
		one = "one whole batch"
	}
	expect(t, "fetch-limits.partition", one)
	req.ReplicaID = 5
	replica := codeName(c.fetchOne(req).ErrorCode)
	if replica != "0" {
		replica = "rejected"
	}
	expect(t, "fetch-limits.replica", replica)
}

func TestFetchResponseSizeIsCapped(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(3)
	const size, fetchMaxBytes = 1_000_000, 57_671_680
	for i := range int32(60) {
		c.mustProduce(topic, i%3, batchOfSize(size))
	}
	req := fetchRequest(topic, 0, 0)
	req.MaxBytes, req.Topics[0].Partitions = 1<<31-1, nil
	for partition := range int32(3) {
		rp := fetchPartition(partition, 0)
		rp.PartitionMaxBytes = 1<<31 - 1
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, rp)
	}
	total := 0
	for _, p := range do[*kmsg.FetchResponse](c, req).Topics[0].Partitions {
		total += len(p.RecordBatches)
	}
	got := fmt.Sprintf("%d bytes", total)
	if total <= fetchMaxBytes+size && total > size {
		got = "at most fetch.max.bytes (55 MiB) and one batch"
	}
	expect(t, "fetch-limits.total", got)
}

func TestFetchFromMiddleOfBatch(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("a", "b", "c", "d"))
	got := fmt.Sprintf("the batch from %d", c.fetchBatches(topic, 0, 2)[0].BaseOffset)
	if got == "the batch from 0" {
		got = "the batch from its base"
	}
	r := consume(t, topic, 0, 2, 2)
	if len(r) == 2 && r[0].Offset == 2 && string(r[0].Value) == "c" {
		got += ", franz-go shows records from the offset"
	}
	expect(t, "fetch.middle", got)
}

func TestFetchOffsetOutOfRange(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("a", "b", "c"))
	if code, _ := c.deleteRecords(topic, 0, 2); code != 0 {
		t.Fatal(codeName(code))
	}
	expect(t, "fetch-range.below", codeName(c.fetch(topic, 0, 1).ErrorCode))
	expect(t, "fetch-range.above", codeName(c.fetch(topic, 0, 4).ErrorCode))
	expect(t, "fetch-range.negative", codeName(c.fetch(topic, 0, -5).ErrorCode))
}

func TestFetchByTopicID(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("a"))
	id := c.topicID(topic)
	byID := func(id [16]byte) kmsg.FetchResponseTopicPartition {
		req := fetchRequest("", 0, 0)
		req.Version, req.Topics[0].TopicID = 13, id
		return c.fetchOne(req)
	}
	p := byID(id)
	got := codeName(p.ErrorCode)
	if len(p.RecordBatches) > 0 {
		got += ", data"
	}
	expect(t, "fetch-topic-id.ids", got)
	expect(t, "fetch-topic-id.unknown", codeName(byID([16]byte{1, 2, 3}).ErrorCode))
	if code := c.deleteTopic(topic).ErrorCode; code != 0 {
		t.Fatal(codeName(code))
	}
	await(t, "the topic to be gone", func() bool { return c.metadata(9, topic).Topics[0].ErrorCode != 0 })
	c.createTopic(topic, 1)
	if c.topicID(topic) == id {
		t.Error("the new topic has the old id")
	}
	expect(t, "fetch-topic-id.recreated", codeName(byID(id).ErrorCode))
	zero := codeName(byID([16]byte{}).ErrorCode)
	forget := fetchRequest("", 0, 0)
	forget.Version, forget.SessionEpoch, forget.Topics[0].TopicID = 13, 0, c.topicID(topic)
	opened := do[*kmsg.FetchResponse](c, forget)
	forget.SessionID, forget.SessionEpoch, forget.Topics = opened.SessionID, 1, nil
	if opened.SessionID == 0 {
		forget.SessionEpoch = -1
	}
	ft := kmsg.NewFetchRequestForgottenTopic()
	ft.Partitions = []int32{0}
	forget.ForgottenTopics = append(forget.ForgottenTopics, ft)
	served := codeName(do[*kmsg.FetchResponse](c, forget).ErrorCode)
	if served == "0" {
		served = "served"
	}
	expect(t, "fetch-topic-id.zero-id", zero+"; "+served)
}

func TestFetchAfterLogStartAdvances(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	for i := range 10 {
		c.mustProduce(topic, 0, valueBatch(fmt.Sprint(i)))
	}
	if code, low := c.deleteRecords(topic, 0, 6); code != 0 || low != 6 {
		t.Fatalf("delete records: %s, %d", codeName(code), low)
	}
	cl := newFranzClient(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(3)}}),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	ctx, cancel := context.WithTimeout(context.Background(), raw.Timeout)
	defer cancel()
	first := int64(-1)
	if records := cl.PollFetches(ctx).Records(); len(records) > 0 {
		first = records[0].Offset
	}
	expect(t, "fetch.consumer", fmt.Sprintf("%s; log start %d; resumes at %d",
		codeName(c.fetch(topic, 0, 3).ErrorCode), c.fetch(topic, 0, 7).LogStartOffset, first))
}

func TestFetchSkipsCompactedOffsets(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1, "cleanup.policy=compact", "segment.bytes=1048576", "min.cleanable.dirty.ratio=0.01",
		"delete.retention.ms=0", "min.compaction.lag.ms=0")
	filler := bytes.Repeat([]byte{'f'}, 300_000)
	for range 12 {
		c.mustProduce(topic, 0, raw.NewBatch(now(), raw.Record{Key: []byte("k"), Value: filler}).Encode())
	}
	// Felix can still serve compacted records from its in-memory cache. Write to another topic to evict them.
	other := c.newTopic(1)
	for range 80 {
		c.mustProduce(other, 0, batchOfSize(500_000))
	}
	await(t, "compaction", func() bool { return c.fetchBatches(topic, 0, 0)[0].BaseOffset > 1 })
	p := c.fetch(topic, 0, 1)
	stored, err := raw.ParseBatches(p.RecordBatches)
	if err != nil {
		t.Fatal(err)
	}
	got := codeName(p.ErrorCode)
	if p.ErrorCode == 0 && len(stored) > 0 && stored[0].BaseOffset+int64(stored[0].LastOffsetDelta) > 1 {
		got = "the next batch"
	}
	end := c.mustListOffset(topic, 0, -1)
	cl := newFranzClient(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(0)}}))
	ctx, cancel := context.WithTimeout(context.Background(), raw.Timeout)
	defer cancel()
	for last := int64(-1); last < end-1 && ctx.Err() == nil; {
		for _, r := range cl.PollFetches(ctx).Records() {
			last = r.Offset
		}
		if last == end-1 {
			got += "; franz-go reads to the end"
		}
	}
	expect(t, "fetch.gap", got)
}

func TestFetchErrorCodes(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("a"))
	unknown := c.fetch(topic, 7, 0)
	future := fetchRequest(topic, 0, 0)
	future.Topics[0].Partitions[0].CurrentLeaderEpoch = c.metadata(9, topic).Topics[0].Partitions[0].LeaderEpoch + 1
	expect(t, "fetch.errors", codeNames(unknown.ErrorCode, c.fetch(uniqueName(t), 0, 0).ErrorCode,
		c.fetch(topic, 0, 99).ErrorCode,
		c.fetchOne(future).ErrorCode))
	expect(t, "fetch.error-fields", fmt.Sprintf("partition %d, %s", unknown.Partition, formatWatermarks(unknown)))
}

func TestFetchReadCommitted(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("a", "b", "c"))
	committed := func(offset int64) kmsg.FetchResponseTopicPartition {
		req := fetchRequest(topic, 0, offset)
		req.IsolationLevel = 1
		return c.fetchOne(req)
	}
	aborted := func(p kmsg.FetchResponseTopicPartition) string {
		switch {
		case p.AbortedTransactions == nil:
			return "null"
		case len(p.AbortedTransactions) == 0:
			return "empty"
		default:
			return fmt.Sprint(p.AbortedTransactions)
		}
	}
	expect(t, "read-committed.aborted", aborted(c.fetch(topic, 0, 0))+"; "+aborted(committed(0)))
	if code, _ := c.deleteRecords(topic, 0, -1); code != 0 {
		t.Fatal(codeName(code))
	}
	p := committed(3)
	got := fmt.Sprintf("%s, watermarks %s", codeName(p.ErrorCode), formatWatermarks(p))
	if p.AbortedTransactions != nil {
		got += ", aborted list not null"
	}
	if p.RecordBatches != nil && len(p.RecordBatches) == 0 {
		got += ", no records"
	}
	expect(t, "read-committed.empty", got)
}

// TestFetchMaxWaitIsCapped can run in parallel because parallel tests start after the sequential tests that restart
// the server.
func TestFetchMaxWaitIsCapped(t *testing.T) {
	if skipUnlessFelix(t, "fetch-limits.max-wait") {
		return
	}
	t.Parallel()
	c := dial(t)
	req := fetchRequest(c.newTopic(1), 0, 0)
	req.MaxWaitMillis = 3_600_000
	if _, err := c.Send(req); err != nil {
		t.Fatal(err)
	}
	var b [4]byte
	begin := time.Now()
	if err := c.SetReadDeadline(begin.Add(40 * time.Second)); err != nil {
		t.Fatal(err)
	}
	got := "no response"
	if _, err := io.ReadFull(c, b[:]); err == nil {
		got = fmt.Sprintf("response after %v", time.Since(begin))
		if d := time.Since(begin); d > 25*time.Second && d < 35*time.Second {
			got = "response after about 30 s"
		}
	}
	expect(t, "fetch-limits.max-wait", got)
}
