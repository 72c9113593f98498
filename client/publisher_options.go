package client

import (
	"cmp"
	"errors"
	"time"
)

// Guarantee is a publisher's delivery guarantee.
type Guarantee uint8

const (
	// Idempotent (the default) retries with sequence numbers, so that each record is stored once and in order.
	Idempotent Guarantee = iota
	// AtLeastOnce retries without deduplication, so records may be stored twice. To preserve order, it allows only
	// one batch in flight per shard.
	AtLeastOnce
	// AtMostOnce never retries. A record whose acknowledgement is lost fails with ErrOutcomeUnknown. The server
	// may still store such a record, possibly after records that were published later.
	AtMostOnce
)

// AckMode selects how records are acknowledged.
type AckMode uint8

const (
	// AckBatch (the default) batches each shard's queued records and acknowledges each batch.
	AckBatch AckMode = iota
	// AckMessage sends and acknowledges each record separately.
	AckMessage
	// AckNone is fire-and-forget: a record succeeds once it is passed to the transport, and rejections are not
	// reported. Records in flight to a server that fails are lost. It requires AtMostOnce.
	AckNone
)

// PublisherOptions configures a Publisher. Zero fields use their defaults.
type PublisherOptions struct {
	Guarantee Guarantee
	Ack       AckMode
	// Partitioner selects the shard for records that do not set Record.Shard. Default: StreamPartitioner.
	Partitioner Partitioner
	// MaxBufferedBytes limits the size of unacknowledged records, including keys, headers and 64 bytes per call. At the
	// limit, Publish and PublishAsync block and TryPublish fails. Default: 8 MiB.
	MaxBufferedBytes int
	// MaxBatchBytes and MaxBatchRecords limit automatic batching. A batch never exceeds one frame. Defaults: 256 KiB
	// (60 KiB with AckNone) and 10,000.
	MaxBatchBytes, MaxBatchRecords int
	// MaxInFlight limits the unacknowledged batches per shard. It is capped by the server's publish window, and at 64
	// for idempotent publishers. Default: 256.
	MaxInFlight int
	// DeliveryTimeout limits the time from enqueueing a record to its acknowledgement, including retries; see
	// ErrDeliveryTimeout. If an idempotent record times out with an unknown outcome, the other records in flight to
	// its shard fail too. A connection attempt can delay the timeout by up to a second. Default: 2 min.
	//
	// A reconnect or write that starts just before the deadline can delay the failure by up to a second.
	DeliveryTimeout time.Duration
	// AckTimeout is how long to wait for an acknowledgement before treating the QUIC stream as lost. It starts again
	// when an earlier batch of the shard is acknowledged. Default: 30 s.
	AckTimeout time.Duration
	// AckOnCommit requests acknowledgement after the write, even if the server has FELIX_ACK_ON_COMMIT=0.
	AckOnCommit bool
}

// unackedBatchBytes is the size of batches and writes with AckNone, which has no send window. A server limits the time
// for a frame only above 64 KiB, so any number of shards can share a slow link.
const unackedBatchBytes = 60 << 10

func (o PublisherOptions) withDefaults() PublisherOptions {
	if o.Ack == AckNone {
		o.MaxBatchBytes = cmp.Or(o.MaxBatchBytes, unackedBatchBytes)
	}
	o.MaxBufferedBytes = cmp.Or(o.MaxBufferedBytes, 8<<20)
	o.MaxBatchBytes = cmp.Or(o.MaxBatchBytes, 256<<10)
	o.MaxBatchRecords = cmp.Or(o.MaxBatchRecords, 10_000)
	o.MaxInFlight = cmp.Or(o.MaxInFlight, defaultWindow)
	o.DeliveryTimeout = cmp.Or(o.DeliveryTimeout, 2*time.Minute)
	o.AckTimeout = cmp.Or(o.AckTimeout, 30*time.Second)
	if o.Ack == AckMessage {
		o.MaxBatchRecords = 1
	}
	if o.Guarantee == Idempotent {
		o.MaxInFlight = min(o.MaxInFlight, dedupWindow)
	}
	if o.Guarantee == AtLeastOnce {
		o.MaxInFlight = 1
	}
	return o
}

func (o *PublisherOptions) validate() error {
	switch {
	case o.Guarantee > AtMostOnce || o.Ack > AckNone:
		return errors.New("felix: PublisherOptions: unknown guarantee or ack mode")
	case o.Partitioner > Murmur2:
		return errors.New("felix: PublisherOptions: unknown partitioner")
	case o.Ack == AckNone && o.Guarantee != AtMostOnce:
		return errors.New("felix: PublisherOptions: AckNone requires AtMostOnce")
	case o.MaxBufferedBytes < 1 || o.MaxBatchBytes < 1 || o.MaxBatchRecords < 1 || o.MaxInFlight < 1:
		return errors.New("felix: PublisherOptions: limits must not be negative")
	case o.DeliveryTimeout < 0 || o.AckTimeout < 0:
		return errors.New("felix: PublisherOptions: timeouts must not be negative")
	}
	return nil
}
