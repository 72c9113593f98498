package errcode

import (
	"fmt"
	"time"
)

// SequenceReason is the reason that a batch from a native idempotent producer was rejected.
type SequenceReason uint8

// Values of SequenceReason.
const (
	SequenceGap             SequenceReason = iota // an earlier batch is missing
	SequenceUnknownProducer                       // the producer is unknown and this is not its first batch
	SequenceExpired                               // the sequence is older than the deduplication window
	SequenceReused                                // the sequence was already used for different payloads
)

var sequenceReasons = [...]string{
	SequenceGap: "sequence_gap", SequenceUnknownProducer: "unknown_producer", SequenceExpired: "sequence_expired",
	SequenceReused: "sequence_reused",
}

// String returns the name of r in the native protocol.
func (r SequenceReason) String() string { return sequenceReasons[r] }

// SequenceError reports that a batch from a native idempotent producer was rejected. Nothing was written.
type SequenceError struct {
	Reason   SequenceReason
	Expected uint64 // the next valid sequence; set only for SequenceGap
}

// Error implements error.
func (e *SequenceError) Error() string {
	if e.Reason == SequenceGap {
		return fmt.Sprintf("%s: expected sequence %d", e.Reason, e.Expected)
	}
	return e.Reason.String()
}

// Kind returns the closest Kafka sequence error.
func (e *SequenceError) Kind() Kind {
	switch e.Reason {
	case SequenceGap:
		return OutOfOrderSequence
	case SequenceUnknownProducer:
		return UnknownProducerID
	default:
		return DuplicateSequence
	}
}

// OffsetMismatchError reports that a conditional write expected a different next offset. Nothing was written.
type OffsetMismatchError struct {
	Tail int64 // the shard's next offset
}

// Error implements error.
func (e *OffsetMismatchError) Error() string {
	return fmt.Sprintf("offset mismatch: the next offset is %d", e.Tail)
}

// Kind returns OffsetMismatch.
func (e *OffsetMismatchError) Kind() Kind { return OffsetMismatch }

// Values of OverloadError.Reason, as named in the native protocol.
const (
	PublishQueueFull = "publish_queue_full"
	TenantQuota      = "tenant_quota"
)

// OverloadError reports that a publish was rejected because of backpressure or a quota. Nothing was queued or
// written.
type OverloadError struct {
	Reason     string        // PublishQueueFull or TenantQuota
	RetryAfter time.Duration // how long the client should wait before it retries
}

// Error implements error.
func (e *OverloadError) Error() string {
	return fmt.Sprintf("overloaded: %s, retry after %v", e.Reason, e.RetryAfter.Round(time.Millisecond))
}

// Kind returns Overloaded.
func (e *OverloadError) Kind() Kind { return Overloaded }
