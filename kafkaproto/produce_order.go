package kafkaproto

import (
	"hash/maphash"
	"math"
	"slices"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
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

// A batch can also overtake one that was sent to another node. When a request to a former leader fails, librdkafka may
// send the following batch to the new leader first (librdkafka issue 4953). Neither usual outcome is safe:
//
//   - If the log accepts the batch because the producer is unknown, librdkafka reports the earlier one as delivered.
//     A transaction then commits without that batch.
//   - After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka raises its epoch, and resends batches that are already stored.
//
// Such a batch is therefore deferred: it gets a retriable error, after which librdkafka resends its batches in order.
// If it returns with no earlier batch before it, it has overtaken none, and gets the usual outcome.

const (
	// maxDeferredPartitions limits the partitions with deferred batches on one connection. The batches of further
	// partitions are not deferred, because their return would not be recognised.
	maxDeferredPartitions = 256
	// maxDeferredSequences limits the batches that are remembered for one partition. librdkafka has five in flight.
	maxDeferredSequences = 16
	// deferralExpiry is twice librdkafka's largest retry.backoff.ms. If every retry came after the expiry, the batch
	// would be deferred for ever.
	deferralExpiry = 10 * time.Minute
)

// deferredBatches holds a connection's deferred batches, as long as no earlier batch has arrived since.
type deferredBatches struct {
	byKey map[uint64]deferredSequences // by sequenceKey
	// expires is when all entries are dropped, so that batches which never return cannot fill the map for good. A
	// batch that is dropped too early is only deferred once more.
	expires time.Time
}

// deferredSequences identifies the deferred batches of one producer in one partition.
type deferredSequences struct {
	epoch     int16
	txn       broker.TransactionTag // after an abort, librdkafka reuses the sequences for other batches
	sequences []int32               // base sequences, in ascending order
}

// checkDeferral reports whether part's batch must be deferred if it is out of order, or else whether it has been
// deferred and has returned.
func (p *produceOp) checkDeferral(
	t *produceTopic, part *producePart, txn broker.TransactionTag,
) (mayDefer, returned bool) {
	// With acks=0 there is no response, and so no retry.
	if p.conn.library() != librdkafka || p.acks == 0 {
		return false, false
	}
	d := &p.conn.deferred
	if len(d.byKey) == 0 || p.started.After(d.expires) {
		d.byKey = nil
		return true, false
	}
	h, err := recordbatch.ParseHeader(part.records)
	if err != nil {
		return false, false // the append rejects it
	}
	entry, tracked := d.byKey[p.sequenceKey(t, part.index, h.ProducerID)]
	if !tracked {
		return len(d.byKey) < maxDeferredPartitions, false
	}
	returned = entry.epoch == h.ProducerEpoch && entry.txn == txn && slices.Contains(entry.sequences, h.BaseSequence)
	return !returned, returned
}

// recordDeferral updates the connection's deferred batches with the outcome of part, whatever that is.
func (p *produceOp) recordDeferral(t *produceTopic, part *producePart, txn broker.TransactionTag) {
	d := &p.conn.deferred
	deferred := part.err != nil && errcode.Of(part.err) == errcode.BatchDeferred
	if !deferred && len(d.byKey) == 0 {
		return
	}
	h, err := recordbatch.ParseHeader(part.records)
	if err != nil {
		return
	}
	key := p.sequenceKey(t, part.index, h.ProducerID)
	entry := d.byKey[key]
	if part.err == nil || entry.epoch != h.ProducerEpoch || entry.txn != txn {
		entry = deferredSequences{epoch: h.ProducerEpoch, txn: txn}
	}
	// If this batch has failed, the producer may retry it, so the later batches could still overtake it.
	entry.sequences = slices.DeleteFunc(entry.sequences, func(s int32) bool { return sequenceAfter(s, h.BaseSequence) })
	if deferred {
		// A full list loses its last element. It must keep the first, with which the producer starts its retries.
		kept := min(len(entry.sequences), maxDeferredSequences-1)
		entry.sequences = append(entry.sequences[:kept], h.BaseSequence)
	}
	switch {
	case len(entry.sequences) == 0:
		delete(d.byKey, key)
	case d.byKey == nil:
		d.byKey, d.expires = map[uint64]deferredSequences{key: entry}, p.started.Add(deferralExpiry)
	default:
		d.byKey[key] = entry
	}
}

// sequenceAfter reports whether sequence a is later than b. Sequences wrap around to 0 after math.MaxInt32.
func sequenceAfter(a, b int32) bool {
	distance := (a - b) & math.MaxInt32
	return distance > 0 && distance <= math.MaxInt32/2
}
