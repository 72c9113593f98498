package kafkaproto

import (
	"errors"
	"slices"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/kafkaproto/internal/wire"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/txn"
)

var (
	// errNotVerified has a code that all producers retry, as in Kafka.
	errNotVerified = errcode.New(errcode.NotEnoughReplicas,
		"the transaction could not be verified with its coordinator")
	errMixedProducers = errcode.New(errcode.InvalidProducerIDMapping, "the request has batches of several producers")
)

// transactionalPart is a partition of a Produce request that has a transactional ID.
type transactionalPart struct {
	*producePart
	requested    *produceTopic
	verification broker.Verification
	opens        bool // the batch would open a transaction in the partition
}

// hasTransactionalBatch ignores malformed batches, which the append rejects.
func (p *produceOp) hasTransactionalBatch() bool {
	for i := range p.parts {
		if isTransactional(p.parts[i].records) {
			return true
		}
	}
	return false
}

func isTransactional(batch []byte) bool {
	h, err := recordbatch.ParseHeader(batch)
	return err == nil && h.IsTransactional()
}

// appendTransactional is appendAll for a request with a transactional ID. It blocks the connection's reader while it
// asks the coordinator, which keeps pipelined batches in order.
func (p *produceOp) appendTransactional(c *call) {
	r := wire.NewReader(c.body)
	id, _ := r.StringBytes(p.api.isFlexible(p.version))
	key, err := c.authorizeTransaction(string(id), broker.TransactionWrite)
	if err != nil {
		p.appendAll(c, err)
		return
	}
	parts := make([]transactionalPart, 0, len(p.parts))
	for i := range p.topics {
		t := &p.topics[i]
		topic, err := p.resolve(c, t)
		for range t.parts {
			part := &p.parts[len(parts)]
			part.topic, part.err = topic, err
			parts = append(parts, transactionalPart{producePart: part, requested: t})
		}
	}
	// A classic marker that arrives during the verification usually ends the previous transaction, so verify once more.
	for _, part := range p.verifyAndAppend(c, key, p.verifyAndAppend(c, key, parts)) {
		part.err = errNotVerified
	}
	for _, part := range parts {
		p.recordFirstBatch(part.requested, part.producePart, part.records)
	}
	p.countAppended(c)
}

// verifyAndAppend appends parts after at most one call to the coordinator. It returns those that a marker overtook.
func (p *produceOp) verifyAndAppend(c *call, key txn.Key, parts []transactionalPart) (overtaken []transactionalPart) {
	e := txn.Enlistment{Key: key, Add: p.version >= 12}
	for i := range parts {
		if part := &parts[i]; part.err == nil {
			part.err = part.beginVerification(c, &e)
		}
	}
	var res txn.Enlisted
	var err error
	if len(e.Partitions) > 0 {
		if res, err = c.transactions().Enlist(c.context(), &e); errors.Is(err, txn.ErrNotAvailable) {
			err = errNotVerified
		}
	}
	for _, part := range parts {
		switch {
		case part.err != nil:
		case part.opens && err != nil:
			part.err = err
		case part.opens && slices.Contains(res.Missing, part.topic.Shard(part.index)):
			part.err = notInTransaction(p.version >= 11)
		default:
			// A deferral cannot hide a fenced producer: the log checks the epoch before the sequence, and so does the
			// coordinator if the batch would open a transaction. It opens none in the log, so its retry is verified again.
			mayDefer, returned := p.checkDeferral(part.requested, part.producePart, part.verification.Tag())
			p.appendPart(c, part.requested, part.producePart, broker.AppendInput{
				Records: part.records, Owner: c.frame, Verification: part.verification,
				// With KIP-890, each transaction has its own epoch and so starts at sequence 0.
				RequireFirstSequence: part.opens && e.Add,
				DeferOutOfOrder:      mayDefer,
				// If the application aborts during a deferral, the marker is all that the log knows of the producer. The
				// next transaction continues its sequence, and OUT_OF_ORDER_SEQUENCE_NUMBER would be fatal to it.
				WasDeferred: returned,
			})
		}
		p.recordDeferral(part.requested, part.producePart, part.verification.Tag())
		if errors.Is(part.err, broker.ErrUnverified) {
			part.shard, part.err, overtaken = nil, nil, append(overtaken, part)
		}
	}
	return overtaken
}

// beginVerification adds the partition to e if its batch would open a transaction.
func (part *transactionalPart) beginVerification(c *call, e *txn.Enlistment) error {
	sh, err := c.openShard(part.topic, part.index, ids.NoEpoch)
	h, parseErr := recordbatch.ParseHeader(part.records)
	if transactional := parseErr == nil && h.IsTransactional(); err != nil || !transactional {
		return err // the append rejects a malformed batch
	}
	if part.verification, part.opens = sh.BeginVerification(h.ProducerID, h.ProducerEpoch); !part.opens {
		return nil
	}
	producer := txn.Producer{ID: h.ProducerID, Epoch: h.ProducerEpoch}
	if len(e.Partitions) > 0 && producer != e.Producer {
		return errMixedProducers
	}
	e.Producer, e.Partitions = producer, append(e.Partitions, part.topic.Shard(part.index))
	return nil
}
