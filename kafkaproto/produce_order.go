package kafkaproto

import (
	"hash/maphash"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// A log accepts any sequence from an unknown producer, so that producers survive retention and topic recreation. It
// must not do so after the producer's first batch was rejected, because a pipelined second batch would overtake the
// retry (KAFKA-15591). The connection tracks these rejections, since some happen before there is a shard to write to.

// maxFailedFirstBatches limits the rejections that a connection tracks. Beyond that it closes, and the client resends
// its batches in order.
const maxFailedFirstBatches = 256

var sequenceSeed = maphash.MakeSeed()

// sequenceKey returns a hash that identifies one producer's writes to one partition.
func (p *produceOp) sequenceKey(t *produceTopic, partition int32, producer int64) uint64 {
	return maphash.Comparable(sequenceSeed, struct {
		name      uint64
		id        ids.TopicID
		partition int32
		producer  int64
	}{maphash.Bytes(sequenceSeed, p.names[t.nameFrom:t.nameEnd]), t.id, partition, producer})
}

// firstBatchFailed reports whether the producer of batch has yet to retry its first batch for the partition.
func (p *produceOp) firstBatchFailed(t *produceTopic, part *producePart, batch []byte) bool {
	h, err := recordbatch.ParseHeader(batch)
	_, failed := p.conn.failedFirst[p.sequenceKey(t, part.index, h.ProducerID)]
	return err == nil && failed
}

// recordFirstBatch remembers a rejected batch with sequence 0 until its producer next writes to the partition. It
// reads only the header of batch.
func (p *produceOp) recordFirstBatch(t *produceTopic, part *producePart, batch []byte) {
	c := p.conn
	if part.err == nil && len(c.failedFirst) == 0 {
		return
	}
	h, err := recordbatch.ParseHeader(batch)
	if err != nil || !h.HasProducer() {
		return
	}
	switch key := p.sequenceKey(t, part.index, h.ProducerID); {
	case part.err == nil:
		delete(c.failedFirst, key)
	case h.BaseSequence != 0:
	case len(c.failedFirst) == maxFailedFirstBatches:
		c.draining.Store(true)
	case c.failedFirst == nil:
		c.failedFirst = map[uint64]struct{}{key: {}}
	default:
		c.failedFirst[key] = struct{}{}
	}
}
