package kafkaproto

import (
	"testing"

	"github.com/felixlog/felix/log/recordbatch"
)

func TestTooManyFailedFirstBatchesCloseConnection(t *testing.T) {
	p, topic, batch := &produceOp{conn: new(conn)}, new(produceTopic), makeBatch(t, 1, nil)
	recordbatch.SetProducer(batch, recordbatch.Producer{ID: 7})
	for i := range int32(maxFailedFirstBatches + 1) {
		part := &producePart{index: i, err: errNoTopic}
		p.recordFirstBatch(topic, part, batch)
		tracked, closing := p.firstBatchFailed(topic, part, batch), p.conn.draining.Load()
		if tracked == closing || closing != (i == maxFailedFirstBatches) {
			t.Fatalf("partition %d: tracked = %v, closing = %v", i, tracked, closing)
		}
	}
	retried := new(producePart)
	if p.recordFirstBatch(topic, retried, batch); p.firstBatchFailed(topic, retried, batch) {
		t.Error("a successful retry did not clear the failure")
	}
}
