package raw_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID:   "admin.describe-producers",
		What: "DescribeProducers of a partition with an idempotent producer",
		Want: "0, the producer with epoch 0 and last sequence 9",
	},
	Case{ID: "duplicate-batch.twice", What: "batch with sequences 0-9 sent twice", Want: "0 at 0; 0 at 0; log end 10"},
	Case{
		ID:   "duplicate-batch.last-five",
		What: "resend each of a producer's last five batches",
		Want: "the original offsets; log unchanged",
	},
	Case{
		ID:        "duplicate-batch.sixth",
		What:      "resend a producer's sixth most recent batch",
		Want:      "0 at the original offset",
		WantKafka: "OUT_OF_ORDER_SEQUENCE_NUMBER (45)",
		Why:       "Felix remembers the last 64 batches per producer; Kafka remembers 5",
	},
	Case{ID: "duplicate-batch.acks-1", What: "a duplicate with acks=1 and with acks=0", Want: "0 at 0; log unchanged"},
	Case{
		ID:   "idempotence.gap",
		What: "sequences 0-9, then 20-29",
		Want: "OUT_OF_ORDER_SEQUENCE_NUMBER (45), nothing stored",
	},
	Case{
		ID:   "idempotence.lower-epoch",
		What: "an epoch lower than the known one",
		Want: "INVALID_PRODUCER_EPOCH (47), nothing stored",
	},
	Case{
		ID:   "idempotence.epoch-seq-5",
		What: "a higher epoch with sequence 5",
		Want: "OUT_OF_ORDER_SEQUENCE_NUMBER (45), nothing stored",
	},
	Case{ID: "idempotence.epoch-seq-0", What: "a higher epoch with sequence 0", Want: "0, stored"},
	Case{
		ID:   "idempotence.negative",
		What: "a producer id with base sequence -1",
		Want: "INVALID_RECORD (87), nothing stored",
	},
	Case{
		ID:   "idempotence.with-data",
		What: "unknown producer id, first sequence 7, partition with data",
		Want: "0, stored",
	},
	Case{
		ID:   "idempotence.never-written",
		What: "unknown producer id, first sequence 7, never-written partition",
		Want: "0, stored",
	},
	Case{ID: "sequence-wrap.wrap", What: "a batch that ends at 2^31-1, then one from 0", Want: "0; 0"},
	Case{ID: "sequence-wrap.straddle", What: "a batch that straddles 2^31-1", Want: "0"},
	Case{
		ID:   "sequence-wrap.duplicates",
		What: "duplicates of the batches at the wrap",
		Want: "the original offsets; log unchanged",
	},
	Case{
		ID:   "idempotence.after-delete-records",
		What: "a producer sends its next sequence after DeleteRecords removed all its records",
		Want: "0, stored",
	},
	Case{
		ID:   "idempotence.in-flight",
		What: "on a new partition, a producer sends its second batch; its first; its second again",
		Want: "0; OUT_OF_ORDER_SEQUENCE_NUMBER (45); 0",
	},
	Case{
		ID:   "sequence-wrap.max",
		What: "a batch that starts after 2^31-1 with sequence 1 instead of 0",
		Want: "OUT_OF_ORDER_SEQUENCE_NUMBER (45), nothing stored",
	},
	Case{
		ID:   "duplicate-batch.second-connection",
		What: "a duplicate on a second connection while later batches are in flight on the first",
		Want: "0 at 0; log end 6",
	},
	Case{
		ID:   "idempotence.init-fresh",
		What: "InitProducerId twice; with an id and an epoch but no transactional id (v4)",
		Want: "fresh ids, epoch 0",
	},
	Case{
		ID:   "idempotence.init-empty",
		What: "InitProducerId with an empty transactional id",
		Want: "INVALID_REQUEST (42)",
	},
)

const maxSequence = 1<<31 - 1

// idempotentBatch returns an encoded batch of n records with the given producer ID, epoch and base sequence.
func idempotentBatch(id int64, epoch int16, sequence int32, n int) []byte {
	v := make([]string, n)
	for i := range v {
		v[i] = fmt.Sprintf("%d.%d.%d", id, epoch, int64(sequence)+int64(i))
	}
	return raw.NewBatch(now(), raw.Values(v...)...).Idempotent(id, epoch, sequence).Encode()
}

// formatProduce formats a Produce result as its error code, or as "0 at <base offset>" on success.
func formatProduce(p kmsg.ProduceResponseTopicPartition) string {
	if p.ErrorCode != 0 {
		return codeName(p.ErrorCode)
	}
	return fmt.Sprintf("0 at %d", p.BaseOffset)
}

func TestDuplicateBatchesAreNotAppended(t *testing.T) {
	c := dial(t)
	topic, id := c.newTopic(1), c.producerID()
	first, second := c.produce(topic, 0, idempotentBatch(id, 0, 0, 10)),
		c.produce(topic, 0, idempotentBatch(id, 0, 0, 10))
	expect(t, "duplicate-batch.twice", fmt.Sprintf("%s; %s; log end %d", formatProduce(first), formatProduce(second),
		c.mustListOffset(topic, 0, -1)))
	for i := range 5 {
		c.mustProduce(topic, 0, idempotentBatch(id, 0, int32(10+10*i), 10))
	}
	got := "the original offsets"
	for i := range 5 {
		if p := c.produce(topic, 0, idempotentBatch(id, 0, int32(10+10*i), 10)); p.ErrorCode != 0 ||
			p.BaseOffset != int64(10+10*i) {
			got = fmt.Sprintf("batch %d: %s", i, formatProduce(p))
		}
	}
	if end := c.mustListOffset(topic, 0, -1); end == 60 {
		got += "; log unchanged"
	}
	expect(t, "duplicate-batch.last-five", got)
	sixth := formatProduce(c.produce(topic, 0, idempotentBatch(id, 0, 0, 10)))
	if sixth == "0 at 0" {
		sixth = "0 at the original offset"
	}
	expect(t, "duplicate-batch.sixth", sixth)

	other, pid := c.newTopic(1), c.producerID()
	c.mustProduce(other, 0, idempotentBatch(pid, 0, 0, 3))
	p := c.produceWith(9, 1, other, 0, idempotentBatch(pid, 0, 0, 3))
	if _, err := c.Send(produceRequest(9, 0, other, partitionData{0, idempotentBatch(pid, 0, 0, 3)})); err != nil {
		t.Fatal(err)
	}
	got = formatProduce(p)
	if c.mustListOffset(other, 0, -1) == 3 { // same connection, so this runs after the acks=0 produce
		got += "; log unchanged"
	}
	expect(t, "duplicate-batch.acks-1", got)
}

func TestSequencesAndEpochs(t *testing.T) {
	c := dial(t)
	topic, id := c.newTopic(1), c.producerID()
	c.mustProduce(topic, 0, idempotentBatch(id, 3, 0, 10))
	expect(t, "idempotence.gap", produceOutcome(c, topic, idempotentBatch(id, 3, 20, 10)))
	expect(t, "idempotence.lower-epoch", produceOutcome(c, topic, idempotentBatch(id, 2, 10, 10)))
	expect(t, "idempotence.epoch-seq-5", produceOutcome(c, topic, idempotentBatch(id, 4, 5, 10)))
	expect(t, "idempotence.epoch-seq-0", produceOutcome(c, topic, idempotentBatch(id, 4, 0, 10)))
	expect(t, "idempotence.negative", produceOutcome(c, topic, idempotentBatch(id, 4, -1, 1)))
}

func TestUnknownProducer(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	c.mustProduce(topic, 0, valueBatch("data"))
	expect(t, "idempotence.with-data", produceOutcome(c, topic, idempotentBatch(c.producerID(), 0, 7, 3)))
	expect(t, "idempotence.never-written", produceOutcome(c, c.newTopic(1), idempotentBatch(c.producerID(), 0, 7, 3)))
}

func TestSequenceWrap(t *testing.T) {
	c := dial(t)
	wrap, straddle := c.newTopic(1), c.newTopic(1)
	id := c.producerID()
	for _, topic := range []string{wrap, straddle} {
		c.mustProduce(topic, 0, valueBatch("data")) // so that any first sequence is accepted
	}
	last, zero := idempotentBatch(id, 0, maxSequence-4, 5), idempotentBatch(id, 0, 0, 5)
	expect(t, "sequence-wrap.wrap", codeNames(c.produce(wrap, 0, last).ErrorCode, c.produce(wrap, 0, zero).ErrorCode))
	before, over, after := idempotentBatch(id, 0, maxSequence-9, 5), idempotentBatch(id, 0, maxSequence-4, 10),
		idempotentBatch(id, 0, 5, 5)
	c.mustProduce(straddle, 0, before)
	expect(t, "sequence-wrap.straddle", codeName(c.produce(straddle, 0, over).ErrorCode))
	if got := formatProduce(c.produce(straddle, 0, after)); got != "0 at 16" {
		t.Errorf("after the straddling batch: %s", got)
	}
	got := "the original offsets"
	for i, again := range []struct {
		topic  string
		batch  []byte
		offset int64
	}{{wrap, last, 1}, {wrap, zero, 6}, {straddle, before, 1}, {straddle, over, 6}, {straddle, after, 16}} {
		if p := c.produce(again.topic, 0, again.batch); p.ErrorCode != 0 || p.BaseOffset != again.offset {
			got = fmt.Sprintf("duplicate %d: %s", i, formatProduce(p))
		}
	}
	if c.mustListOffset(wrap, 0, -1) == 11 && c.mustListOffset(straddle, 0, -1) == 21 {
		got += "; log unchanged"
	}
	expect(t, "sequence-wrap.duplicates", got)
	late := c.newTopic(1)
	c.mustProduce(late, 0, valueBatch("data"))
	c.mustProduce(late, 0, last)
	expect(t, "sequence-wrap.max", produceOutcome(c, late, idempotentBatch(id, 0, 1, 1)))
}

func TestProducerStateSurvivesDeleteRecords(t *testing.T) {
	c := dial(t)
	topic, id := c.newTopic(1), c.producerID()
	c.mustProduce(topic, 0, idempotentBatch(id, 0, 0, 10))
	if code, low := c.deleteRecords(topic, 0, -1); code != 0 || low != 10 {
		t.Fatalf("delete records: %s, %d", codeName(code), low)
	}
	expect(t, "idempotence.after-delete-records", produceOutcome(c, topic, idempotentBatch(id, 0, 10, 1)))
}

func TestFirstBatchesOutOfOrder(t *testing.T) {
	c := dial(t)
	topic, id := c.newTopic(1), c.producerID()
	codes := codeNames(c.produce(topic, 0, idempotentBatch(id, 0, 5, 5)).ErrorCode,
		c.produce(topic, 0, idempotentBatch(id, 0, 0, 5)).ErrorCode,
		c.produce(topic, 0, idempotentBatch(id, 0, 5, 5)).ErrorCode)
	expect(t, "idempotence.in-flight", codes)
}

func TestDuplicateOnSecondConnection(t *testing.T) {
	c, d := dial(t), dial(t)
	topic, id := c.newTopic(1), c.producerID()
	c.mustProduce(topic, 0, idempotentBatch(id, 0, 0, 2))
	var frames []byte
	var ids []int32
	var requests []kmsg.Request
	for i := range 2 {
		req := produceRequest(9, -1, topic, partitionData{0, idempotentBatch(id, 0, int32(2+2*i), 2)})
		frame, correlation := c.Encode(req)
		frames, ids, requests = append(frames, frame...), append(ids, correlation), append(requests, req)
	}
	if err := c.SendBytes(frames); err != nil {
		t.Fatal(err)
	}
	p := d.produce(topic, 0, idempotentBatch(id, 0, 0, 2))
	for i := range requests {
		if _, err := c.Receive(requests[i], ids[i]); err != nil {
			t.Fatal(err)
		}
	}
	expect(t, "duplicate-batch.second-connection",
		fmt.Sprintf("%s; log end %d", formatProduce(p), c.mustListOffset(topic, 0, -1)))
}

func TestInitProducerID(t *testing.T) {
	c := dial(t)
	first := c.producerID()
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version, req.TransactionTimeoutMillis, req.ProducerID, req.ProducerEpoch = 4, 60000, first, 3
	resp := do[*kmsg.InitProducerIDResponse](c, req)
	got := fmt.Sprintf("%s, id %d, epoch %d", codeName(resp.ErrorCode), resp.ProducerID, resp.ProducerEpoch)
	if resp.ErrorCode == 0 && resp.ProducerID != first && resp.ProducerID >= 0 && resp.ProducerEpoch == 0 {
		got = "fresh ids, epoch 0"
	}
	expect(t, "idempotence.init-fresh", got)
	req.TransactionalID = new(string)
	resp = do[*kmsg.InitProducerIDResponse](c, req)
	expect(t, "idempotence.init-empty", codeName(resp.ErrorCode))
}

func TestDescribeProducers(t *testing.T) {
	c := dial(t)
	topic, id := c.newTopic(1), c.producerID()
	c.mustProduce(topic, 0, idempotentBatch(id, 0, 0, 10))
	req := kmsg.NewPtrDescribeProducersRequest()
	rt := kmsg.NewDescribeProducersRequestTopic()
	rt.Topic, rt.Partitions = topic, []int32{0}
	req.Topics = append(req.Topics, rt)
	p := do[*kmsg.DescribeProducersResponse](c, req).Topics[0].Partitions[0]
	got := fmt.Sprintf("%s, %+v", codeName(p.ErrorCode), p.ActiveProducers)
	if len(p.ActiveProducers) == 1 && p.ActiveProducers[0].ProducerID == id &&
		p.ActiveProducers[0].CurrentTxnStartOffset == -1 {
		got = fmt.Sprintf("%s, the producer with epoch %d and last sequence %d", codeName(p.ErrorCode),
			p.ActiveProducers[0].ProducerEpoch, p.ActiveProducers[0].LastSequence)
	}
	expect(t, "admin.describe-producers", got)
}
