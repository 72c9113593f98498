package raw_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID:   "produce.rejected-log-start",
		What: "log start offset in the response to a record without a key for a compacted topic; to a sequence gap",
		Want: codeName(87) + " at 0; " + codeName(45) + " at 0",
	},
	Case{
		ID:   "produce.acks-0",
		What: "1000 records with acks=0, raw, 10 requests",
		Want: "all stored; no response bytes",
	},
	Case{
		ID:   "produce.acks-0-error",
		What: "acks=0 to a partition that does not exist",
		Want: "closed, no bytes; nothing stored",
	},
	Case{
		ID:   "produce.min-isr",
		What: "acks=-1 to a topic with min.insync.replicas=2 and one replica",
		Want: "0, stored",
	},
	Case{
		ID:   "produce.acks-2",
		What: "acks=2, two partitions",
		Want: "INVALID_REQUIRED_ACKS (21); INVALID_REQUIRED_ACKS (21)",
	},
	Case{ID: "batch-size.max", What: "batch of exactly max.message.bytes", Want: "0"},
	Case{
		ID:   "batch-size.over",
		What: "batch one byte larger than max.message.bytes",
		Want: "MESSAGE_TOO_LARGE (10), nothing stored",
	},
	Case{
		ID:   "batch-size.topic",
		What: "topic with max.message.bytes=2000: a batch of 2000 bytes; of 2001 bytes",
		Want: "0; MESSAGE_TOO_LARGE (10)",
	},
	Case{
		ID:   "batch-size.segment",
		What: "batch larger than segment.bytes (1 MiB) but within max.message.bytes",
		Want: "RECORD_LIST_TOO_LARGE (18)",
	},
	Case{ID: "corrupt-batch.flipped", What: "flipped byte in the records", Want: "CORRUPT_MESSAGE (2), nothing stored"},
	Case{
		ID:   "corrupt-batch.length-more",
		What: "batch_length one too large, so that the batch ends past the data",
		Want: "INVALID_RECORD (87), nothing stored",
	},
	Case{
		ID:   "corrupt-batch.length-less",
		What: "batch_length one too small",
		Want: "CORRUPT_MESSAGE (2), nothing stored",
	},
	Case{ID: "corrupt-batch.truncated", What: "truncated batch", Want: "INVALID_RECORD (87), nothing stored"},
	Case{ID: "corrupt-batch.trailing", What: "five bytes after the batch", Want: "0, stored without them"},
	Case{
		ID:   "corrupt-batch.others",
		What: "one request with a corrupt batch and a valid batch for different partitions",
		Want: "CORRUPT_MESSAGE (2); 0, stored",
	},
	Case{ID: "invalid-batch.two", What: "two batches in one partition", Want: "INVALID_RECORD (87), nothing stored"},
	Case{
		ID:        "invalid-batch.magic-1",
		What:      "message set of magic 1",
		Want:      "UNSUPPORTED_FOR_MESSAGE_FORMAT (43), nothing stored",
		WantKafka: "INVALID_RECORD (87), nothing stored",
		Why:       "neither error is retriable, and Felix's is more specific",
	},
	Case{ID: "invalid-batch.base", What: "base_offset 5", Want: "INVALID_RECORD (87), nothing stored"},
	Case{ID: "invalid-batch.control", What: "control bit set", Want: "INVALID_RECORD (87), nothing stored"},
	Case{
		ID:   "invalid-batch.count",
		What: "records_count one more than last_offset_delta + 1",
		Want: "INVALID_RECORD (87), nothing stored",
	},
	Case{
		ID:   "invalid-batch.content",
		What: "records_count and last_offset_delta agree, but the batch has one record less",
		Want: "INVALID_RECORD (87), nothing stored",
	},
	Case{ID: "invalid-batch.empty", What: "a batch of no records", Want: "INVALID_RECORD (87), nothing stored"},
	Case{
		ID:        "invalid-batch.null",
		What:      "null records",
		Want:      "INVALID_RECORD (87), nothing stored",
		OnlyFelix: "Kafka 4.3.1 throws a NullPointerException and never responds",
	},
	Case{
		ID:        "invalid-batch.codec",
		What:      "unknown codec 5",
		Want:      "CORRUPT_MESSAGE (2), nothing stored",
		WantKafka: "UNKNOWN_SERVER_ERROR (-1), nothing stored",
		Why:       "Felix returns a more specific error",
	},
	Case{
		ID:   "timestamp.log-append",
		What: "produce timestamp 1000 to a LogAppendTime topic: response; stored batch",
		Want: "0, server's time in the response; bit 3, server's time, CRC valid",
	},
	Case{ID: "produce-target.missing", What: "produce to a missing topic", Want: "UNKNOWN_TOPIC_OR_PARTITION (3)"},
	Case{
		ID:        "produce-target.name",
		What:      "produce to an invalid name",
		Want:      "INVALID_TOPIC_EXCEPTION (17)",
		WantKafka: "UNKNOWN_TOPIC_OR_PARTITION (3)",
		Why:       "Felix's error is not retriable, so the client fails immediately instead of retrying for two minutes",
	},
	Case{
		ID:   "produce-target.id",
		What: "Produce v13 with an unknown topic id, with a zero id",
		Want: "UNKNOWN_TOPIC_ID (100); UNKNOWN_TOPIC_ID (100)",
	},
	Case{ID: "produce-target.partition", What: "produce to partition 99", Want: "UNKNOWN_TOPIC_OR_PARTITION (3)"},
	Case{
		ID:   "produce.error-fields",
		What: "Produce v9 response fields for a rejected partition",
		Want: "base offset -1, append time -1, log start -1",
	},
	Case{
		ID:   "timestamp.max-timestamp",
		What: "max_timestamp left at -1 by the producer: stored batch, ListOffsets by time",
		Want: "true maximum, CRC valid; found",
	},
	Case{
		ID:   "timestamp.bounds",
		What: "CreateTime two hours ahead with message.timestamp.after.max.ms of one hour",
		Want: "INVALID_TIMESTAMP (32), nothing stored",
	},
	Case{
		ID:   "timestamp.bit-3",
		What: "producer sets the LogAppendTime attribute (bit 3) on a LogAppendTime topic",
		Want: "INVALID_TIMESTAMP (32), nothing stored",
	},
	Case{
		ID:   "timestamp.bit-3-create",
		What: "producer sets the LogAppendTime attribute (bit 3) on a CreateTime topic",
		Want: "0, stored without bit 3",
	},
	Case{
		ID:   "invalid-batch.missing-key",
		What: "compacted topic: a record without a key",
		Want: "INVALID_RECORD (87), record 1 named, nothing stored",
	},
	Case{
		ID:   "invalid-batch.huge-count",
		What: "record count 2^31-1 in a small batch",
		Want: "rejected, nothing stored",
	},
	Case{
		ID:   "invalid-batch.timestamp",
		What: "timestamp delta that overflows the base",
		Want: "rejected, nothing stored",
	},
	Case{
		ID:   "invalid-batch.offset",
		What: "single-record batch with offset delta 2^40; with 2^31-1",
		Want: "rejected, nothing stored; 0, stored",
	},
	Case{ID: "produce.order", What: "acks=1: order of five requests in flight on one connection", Want: "0,1,2,3,4"},
)

// defaultMaxMessage is the default value of max.message.bytes.
const defaultMaxMessage = 1048588

// produceOutcome produces records to partition 0 and describes the error code and whether the log grew.
func produceOutcome(c *client, topic string, records []byte) string {
	c.t.Helper()
	before := c.mustListOffset(topic, 0, -1)
	p := c.produce(topic, 0, records)
	after := c.mustListOffset(topic, 0, -1)
	switch {
	case p.ErrorCode != 0 && after != before:
		return fmt.Sprintf("%s, but the log end moved from %d to %d", codeName(p.ErrorCode), before, after)
	case p.ErrorCode != 0:
		return codeName(p.ErrorCode) + ", nothing stored"
	case after == before:
		return "0, but nothing stored"
	default:
		return "0, stored"
	}
}

func TestProduceAcks0(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	var want []string
	for i := range 10 {
		var v []string
		for j := range 100 {
			v = append(v, fmt.Sprint(i*100+j))
		}
		want = append(want, v...)
		if _, err := c.Send(produceRequest(9, 0, topic, partitionData{0, valueBatch(v...)})); err != nil {
			t.Fatal(err)
		}
	}
	got := "no response bytes"
	if o := c.Outcome(200 * time.Millisecond); o != "open, no bytes" {
		got = o
	}
	d := dial(t)
	await(t, "1000 records", func() bool { return d.mustListOffset(topic, 0, -1) == 1000 })
	if d.storedValues(topic, 0) == strings.Join(want, ",") {
		got = "all stored; " + got
	}
	expect(t, "produce.acks-0", got)
}

func TestAcks0ErrorClosesConnection(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	if _, err := c.Send(produceRequest(9, 0, topic, partitionData{7, valueBatch("x")})); err != nil {
		t.Fatal(err)
	}
	got := c.Outcome(closeWait)
	if dial(t).storedValues(topic, 0) == "" {
		got += "; nothing stored"
	}
	expect(t, "produce.acks-0-error", got)
}

func TestMinInsyncReplicas(t *testing.T) {
	c := dial(t)
	expect(t, "produce.min-isr", produceOutcome(c, c.newTopic(1, "min.insync.replicas=2"), valueBatch("x")))
}

func TestProduceRejectsInvalidAcks(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(2)
	resp := do[*kmsg.ProduceResponse](c, produceRequest(9, 2, topic, partitionData{0, valueBatch("x")},
		partitionData{1, valueBatch("x")}))
	p := resp.Topics[0].Partitions
	expect(t, "produce.acks-2", codeNames(p[0].ErrorCode, p[1].ErrorCode))
}

// batchOfSize returns an encoded batch of exactly n bytes.
func batchOfSize(n int) []byte {
	value := n - len(valueBatch(""))
	for {
		b := raw.NewBatch(now(), raw.Record{Value: bytes.Repeat([]byte{'v'}, value)}).Encode()
		if len(b) == n {
			return b
		}
		value -= len(b) - n
	}
}

func TestMaxMessageBytes(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	expect(t, "batch-size.max", codeName(c.produce(topic, 0, batchOfSize(defaultMaxMessage)).ErrorCode))
	expect(t, "batch-size.over", produceOutcome(c, topic, batchOfSize(defaultMaxMessage+1)))
	small := c.newTopic(1, "max.message.bytes=2000")
	expect(t, "batch-size.topic", codeNames(c.produce(small, 0, batchOfSize(2000)).ErrorCode,
		c.produce(small, 0, batchOfSize(2001)).ErrorCode))
	segment := c.newTopic(1, "segment.bytes=1048576", "max.message.bytes=4000000")
	expect(t, "batch-size.segment", codeName(c.produce(segment, 0, batchOfSize(1048577)).ErrorCode))
}

func TestProduceRejectsCorruptBatches(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(2)
	batch := func() []byte { return valueBatch("one", "two", "three") }
	flip := func(b []byte) []byte {
		b[len(b)-3] ^= 0x10
		return b
	}
	length := func(delta int32) []byte {
		b := batch()
		binary.BigEndian.PutUint32(b[8:], uint32(int32(len(b)-12)+delta))
		return b
	}
	expect(t, "corrupt-batch.flipped", produceOutcome(c, topic, flip(batch())))
	expect(t, "corrupt-batch.length-more", produceOutcome(c, topic, length(1)))
	expect(t, "corrupt-batch.length-less", produceOutcome(c, topic, length(-1)))
	expect(t, "corrupt-batch.truncated", produceOutcome(c, topic, batch()[:len(batch())-4]))
	got := produceOutcome(c, topic, append(batch(), 1, 2, 3, 4, 5))
	if s := c.fetchBatches(topic, 0, 0); got == "0, stored" && len(s) == 1 && s[0].Count == 3 &&
		len(s[0].Raw) == len(batch()) {
		got = "0, stored without them"
	}
	expect(t, "corrupt-batch.trailing", got)
	resp := do[*kmsg.ProduceResponse](c, produceRequest(9, -1, topic, partitionData{0, flip(batch())},
		partitionData{1, batch()}))
	slices.SortFunc(resp.Topics[0].Partitions, func(a, b kmsg.ProduceResponseTopicPartition) int {
		return int(a.Partition - b.Partition)
	})
	p := resp.Topics[0].Partitions
	got = codeNames(p[0].ErrorCode, p[1].ErrorCode)
	if c.storedValues(topic, 1) == "one,two,three" {
		got += ", stored"
	}
	expect(t, "corrupt-batch.others", got)
	expect(t, "produce.error-fields", fmt.Sprintf("base offset %d, append time %d, log start %d", p[0].BaseOffset,
		p[0].LogAppendTime, p[0].LogStartOffset))
}

func TestProduceRejectsInvalidBatches(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	two := int32(2)
	three := int32(3)
	with := func(change func(b *raw.Batch)) []byte {
		b := raw.NewBatch(now(), raw.Values("a", "b")...)
		change(b)
		return b.Encode()
	}
	expect(t, "invalid-batch.two", produceOutcome(c, topic, append(valueBatch("a"), valueBatch("b")...)))
	expect(t, "invalid-batch.magic-1", produceOutcome(c, topic, raw.MessageSet(1, now(), []byte("a"))))
	expect(t, "invalid-batch.base", produceOutcome(c, topic, with(func(b *raw.Batch) { b.BaseOffset = 5 })))
	expect(t, "invalid-batch.control", produceOutcome(c, topic, with(func(b *raw.Batch) { b.Attributes = 0x20 })))
	expect(t, "invalid-batch.count", produceOutcome(c, topic, with(func(b *raw.Batch) { b.Count = &three })))
	expect(t, "invalid-batch.content", produceOutcome(c, topic, with(func(b *raw.Batch) {
		b.Count, b.LastOffsetDelta = &three, &two
	})))
	expect(t, "invalid-batch.empty", produceOutcome(c, topic, with(func(b *raw.Batch) { b.Records = nil })))
	expect(t, "invalid-batch.codec", produceOutcome(c, topic, with(func(b *raw.Batch) { b.Attributes = 5 })))
	if got := c.storedValues(topic, 0); got != "" {
		t.Errorf("stored %q", got)
	}
}

func TestProduceRejectsNullRecords(t *testing.T) {
	if skipUnlessFelix(t, "invalid-batch.null") {
		return
	}
	c := dial(t)
	expect(t, "invalid-batch.null", produceOutcome(c, c.newTopic(1), nil))
}

func TestLogAppendTime(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1, "message.timestamp.type=LogAppendTime")
	before := now()
	p := c.produce(topic, 0, raw.NewBatch(1000, raw.Values("a", "b")...).Encode())
	near := func(ts int64) string {
		if ts >= before && ts <= now() {
			return "server's time"
		}
		return fmt.Sprintf("time %d", ts)
	}
	s := c.fetchBatches(topic, 0, 0)[0]
	bit := "no bit 3"
	if s.LogAppendTime() {
		bit = "bit 3"
	}
	crc := "CRC wrong"
	if s.CRCValid {
		crc = "CRC valid"
	}
	expect(t, "timestamp.log-append", fmt.Sprintf("%s, %s in the response; %s, %s, %s", codeName(p.ErrorCode),
		near(p.LogAppendTime), bit, near(s.MaxTimestamp), crc))
	if s.BaseTimestamp != 1000 {
		t.Logf("base timestamp %d: the records were rewritten", s.BaseTimestamp)
	}
	for _, r := range consume(t, topic, 0, 0, 2) {
		if got := near(r.Timestamp.UnixMilli()); got != "server's time" {
			t.Errorf("consumer sees %s", got)
		}
	}
}

func TestProduceToUnknownTopicOrPartition(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	expect(t, "produce-target.missing", codeName(c.produce(uniqueName(t), 0, valueBatch("x")).ErrorCode))
	expect(t, "produce-target.name", codeName(c.produce("raw.not legal", 0, valueBatch("x")).ErrorCode))
	byID := func(id [16]byte) int16 {
		req := produceRequest(13, -1, "", partitionData{0, valueBatch("x")})
		req.Topics[0].TopicID = id
		return do[*kmsg.ProduceResponse](c, req).Topics[0].Partitions[0].ErrorCode
	}
	expect(t, "produce-target.id", codeNames(byID([16]byte{2, 7, 1, 8}), byID([16]byte{})))
	expect(t, "produce-target.partition", codeName(c.produce(topic, 99, valueBatch("x")).ErrorCode))
}

func TestProduceValidatesTimestamps(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1, "message.timestamp.after.max.ms=3600000")
	unset, base := int64(-1), now()
	b := raw.NewBatch(base, raw.Values("a", "b", "c")...)
	b.Records[1].TimestampDelta, b.MaxTimestamp = 50, &unset
	c.mustProduce(topic, 0, b.Encode())
	s := c.fetchBatches(topic, 0, 0)[0]
	got := fmt.Sprintf("maximum %d", s.MaxTimestamp-base)
	if s.MaxTimestamp == base+50 {
		got = "true maximum"
	}
	if s.CRCValid {
		got += ", CRC valid"
	}
	if p := c.listOffsets(7, topic, 0, base+20); p.Offset == 1 && p.Timestamp == base+50 {
		got += "; found"
	} else {
		got += fmt.Sprintf("; offset %d time %d", p.Offset, p.Timestamp-base)
	}
	expect(t, "timestamp.max-timestamp", got)
	expect(t, "timestamp.bounds", produceOutcome(c, topic, raw.NewBatch(now()+2*3600*1000, raw.Values("x")...).Encode()))
	bit := raw.NewBatch(now(), raw.Values("x")...)
	bit.Attributes = 8
	appendTime := c.newTopic(1, "message.timestamp.type=LogAppendTime")
	expect(t, "timestamp.bit-3", produceOutcome(c, appendTime, bit.Encode()))
	got = produceOutcome(c, topic, bit.Encode())
	if s := c.fetchBatches(topic, 0, c.mustListOffset(topic, 0, -1)-1); got == "0, stored" && s[0].LogAppendTime() {
		got += " with bit 3"
	} else {
		got += " without bit 3"
	}
	expect(t, "timestamp.bit-3-create", got)
}

func TestCompactedTopicNeedsKeys(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1, "cleanup.policy=compact")
	records := []raw.Record{{Key: []byte("k"), Value: []byte("v")}, {Value: []byte("v")}}
	p := c.produce(topic, 0, raw.NewBatch(now(), records...).Encode())
	got := codeName(p.ErrorCode)
	for _, e := range p.ErrorRecords {
		got += fmt.Sprintf(", record %d named", e.RelativeOffset)
	}
	if c.storedValues(topic, 0) == "" {
		got += ", nothing stored"
	}
	expect(t, "invalid-batch.missing-key", got)
}

func TestProduceRejectsOverflowingFields(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	rejected := func(records []byte) string {
		got := produceOutcome(c, topic, records)
		if strings.HasSuffix(got, ", nothing stored") {
			return "rejected, nothing stored"
		}
		return got
	}
	maxInt := int32(1<<31 - 1)
	b := raw.NewBatch(now(), raw.Values("x")...)
	b.Count = &maxInt
	expect(t, "invalid-batch.huge-count", rejected(b.Encode()))
	b.LastOffsetDelta = &maxInt
	if got := rejected(b.Encode()); got != "rejected, nothing stored" {
		t.Error(got)
	}
	overflow := raw.NewBatch(1<<63-10, raw.Values("x", "y")...)
	overflow.Records[1].TimestampDelta = 1 << 62
	expect(t, "invalid-batch.timestamp", rejected(overflow.Encode()))
	delta := func(d int64) []byte {
		body := append([]byte{0, 0}, binary.AppendVarint(nil, d)...)
		body = append(body, 1, 2, 'x', 0) // no key, a value of one byte, no headers
		one := raw.NewBatch(now(), raw.Values("x")...)
		return one.EncodeRecords(append(binary.AppendVarint(nil, int64(len(body))), body...), one.BaseTimestamp)
	}
	expect(t, "invalid-batch.offset", rejected(delta(1<<40))+"; "+rejected(delta(1<<31-1)))
}

func TestPipelinedProducesKeepOrder(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	var requests []kmsg.Request
	for i := range 5 {
		requests = append(requests, produceRequest(9, 1, topic, partitionData{0, valueBatch(fmt.Sprint(i))}))
	}
	if wrong := pipeline(c, requests); wrong != "" {
		t.Fatal(wrong)
	}
	expect(t, "produce.order", c.storedValues(topic, 0))
}

func TestRejectedProduceReportsLogStart(t *testing.T) {
	c := dial(t)
	keyless := c.produce(c.newTopic(1, "cleanup.policy=compact"), 0, valueBatch("v"))
	topic, id := c.newTopic(1), c.producerID()
	c.mustProduce(topic, 0, raw.NewBatch(now(), raw.Values("v")...).Idempotent(id, 0, 0).Encode())
	gap := c.produce(topic, 0, raw.NewBatch(now(), raw.Values("v")...).Idempotent(id, 0, 5).Encode())
	expect(t, "produce.rejected-log-start", fmt.Sprintf("%s at %d; %s at %d",
		codeName(keyless.ErrorCode), keyless.LogStartOffset, codeName(gap.ErrorCode), gap.LogStartOffset))
}
