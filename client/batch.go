package client

import (
	"bytes"
	"time"
)

// batch is a group of records with the same key that are sent in one publish frame.
type batch struct {
	key           []byte
	hasKey        bool // distinguishes an empty key from no key
	explicitShard bool // the request specifies the shard instead of letting the server hash the key
	sealed        bool // no more records may be added
	count         int
	encoded       []byte    // length-prefixed payloads
	promises      []promise // one per record, or a single one for PublishBatch
	cost          int       // bytes charged to the publisher's budget
	enqueuedAt    time.Time // when the first record was enqueued

	requestID    uint64 // unique within the current QUIC stream
	sentAt       time.Time
	hasSequence  bool
	sequence     uint64
	maybeWritten bool // an earlier attempt may have been written
	notFound     notFoundTimer
	state        batchState
	ack          Ack
	err          error // the final error, or the reason for the retry
}

// batchState is the delivery state of a batch.
type batchState uint8

const (
	batchPending batchState = iota // not yet sent, or awaiting a response
	batchRetry                     // failed and will be resent
	batchDone                      // ack or err holds the final result
	batchDropped                   // failed for good without consuming its sequence number
)

// appendWindowDivisor limits appending to the first 1/16 of a batch's DeliveryTimeout, because later records inherit
// the deadline of the first.
const appendWindowDivisor = 16

// canAppend reports whether a record can join the batch. The batch must be unsent, have the same key and stay within
// its limits. size is the length of the record's value, including its length prefix.
func (b *batch) canAppend(key []byte, explicitShard bool, size int, p *Publisher) bool {
	return !b.sealed && !b.hasSequence && b.state == batchPending && b.hasKey == (key != nil) &&
		b.explicitShard == explicitShard && bytes.Equal(b.key, key) &&
		b.count < p.opts.MaxBatchRecords && len(b.encoded)+size <= p.opts.MaxBatchBytes &&
		p.fits(key, len(b.encoded)+size, b.count+1, explicitShard) &&
		time.Since(b.enqueuedAt) <= p.opts.DeliveryTimeout/appendWindowDivisor
}

// retainedBytes estimates the memory that the batch holds while it is in the free list.
func (b *batch) retainedBytes() int64 { return int64(cap(b.encoded) + cap(b.key) + 16*cap(b.promises)) }
