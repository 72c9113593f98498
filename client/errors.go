package client

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

// Code is the server's error code for a rejected request. Newer servers may send codes not listed here.
type Code string

// Error codes.
const (
	CodeUnauthenticated  Code = "unauthenticated"   // the token is missing or not valid for the tenant
	CodeForbidden        Code = "forbidden"         // missing permission, or wrong tenant
	CodeNotFound         Code = "not_found"         // unknown tenant, namespace or stream
	CodeExists           Code = "exists"            // the topic or cache already exists
	CodeInvalidRequest   Code = "invalid_request"   // malformed, or not supported by this stream
	CodeShardUnavailable Code = "shard_unavailable" // no server is serving the shard; see Error.Reason
	CodeNotLeader        Code = "not_leader"        // the shard's leader is another server with no known address
	CodeQuorumTimeout    Code = "quorum_timeout"    // too few replicas confirmed the write in time
	CodeLeadershipLost   Code = "leadership_lost"   // the leader changed during the request
	CodeUnacknowledged   Code = "unacknowledged"    // the server timed out waiting for the write
	CodeOverloaded       Code = "overloaded"        // full queue, full disk or exceeded quota; see Error.Reason
	CodeLimitExceeded    Code = "limit_exceeded"    // a limit or the user's share of one was reached
	CodeDraining         Code = "draining"          // the server is shutting down
	CodeInternal         Code = "internal"          // a server bug
	CodeStorage          Code = "storage"           // a disk failure
	CodeStaleClaim       Code = "stale_claim"       // a queue group claim is no longer valid
	CodeRevoked          Code = "revoked"           // the token of an open QUIC stream was revoked
	CodeUnsupported      Code = "unsupported"       // the server does not support the request
)

// Class indicates whether and how a rejected request can be retried. Base retries on the class, because one code can
// appear with different classes.
type Class uint8

// Retry classes. ClassNone means that the error has no class, so the request may have been applied.
const (
	ClassNone           Class = iota
	ClassRetry                // not applied; retry
	ClassRetryAfter           // not applied; retry after Error.RetryAfter or a short delay
	ClassRedirect             // not applied; retry on the shard's leader
	ClassOutcomeUnknown       // possibly applied; retry only if the request is idempotent
	ClassFatal                // not applied; a retry would fail again
)

// String returns the wire name of the class, or "" for ClassNone.
func (c Class) String() string { return wire.Retry(c).String() }

// Error is an error response from the server. Match its code with errors.Is and a sentinel such as ErrNotFound.
type Error struct {
	// Code is the error code, or empty if the server sent none.
	Code Code
	// Class indicates whether the request can be retried.
	Class Class
	// Message is a human-readable description.
	Message string
	// Reason is an optional machine-readable detail, such as "moving" or "tenant_quota".
	Reason string
	// RetryAfter is the server's suggested delay before a retry, or 0.
	RetryAfter time.Duration
}

// Error formats the code, reason and message. It omits a code or reason that the message repeats at its start.
func (e *Error) Error() string {
	if e.Code == "" {
		return "felix: " + e.Message
	}
	text, message := "felix: "+string(e.Code), trimLabel(e.Message, string(e.Code))
	if e.Reason != "" {
		text += " (" + e.Reason + ")"
		message = trimLabel(message, e.Reason)
	}
	if message == "" {
		return text
	}
	return text + ": " + message
}

// trimLabel removes label from a message that is only the label, or that starts with the label and a colon. The
// message may have spaces for the label's underscores.
func trimLabel(message, label string) string {
	first, rest, _ := strings.Cut(message, ": ")
	if strings.ReplaceAll(first, " ", "_") == label {
		return rest
	}
	return message
}

// Is matches the sentinel for e's code. It also matches ErrOutcomeUnknown by the class, and ErrIDReused by the reason.
func (e *Error) Is(target error) bool {
	if target == ErrOutcomeUnknown {
		return e.Class == ClassOutcomeUnknown
	}
	if target == ErrIDReused {
		return e.Reason == wire.ReasonIDReused
	}
	t, ok := target.(*Error)
	return ok && t.Code == e.Code && *t == Error{Code: t.Code}
}

// Sentinel errors that match an *Error by code with errors.Is.
var (
	ErrUnauthenticated  error = &Error{Code: CodeUnauthenticated}
	ErrForbidden        error = &Error{Code: CodeForbidden}
	ErrNotFound         error = &Error{Code: CodeNotFound}
	ErrExists           error = &Error{Code: CodeExists}
	ErrInvalidRequest   error = &Error{Code: CodeInvalidRequest}
	ErrShardUnavailable error = &Error{Code: CodeShardUnavailable}
	ErrOverloaded       error = &Error{Code: CodeOverloaded}
	ErrLimitExceeded    error = &Error{Code: CodeLimitExceeded}
	ErrDraining         error = &Error{Code: CodeDraining}
	ErrUnsupported      error = &Error{Code: CodeUnsupported}
)

// ErrReplaced ends a subscription, a range read or a publisher whose stream was deleted and recreated with the same
// name, which makes the old offsets meaningless. It also matches ErrNotFound. To use the new stream, subscribe again
// with Earliest, or create another Publisher.
var ErrReplaced error = &Error{
	Code: CodeNotFound, Class: ClassFatal, Reason: wire.ReasonReplaced, Message: "the stream was deleted and recreated",
}

// isReplacedRejection reports whether err is a server's form of ErrReplaced.
func isReplacedRejection(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Code == CodeNotFound && e.Reason == wire.ReasonReplaced
}

// Errors generated by the client.
var (
	// ErrClosed means that the Client, Publisher or Subscription is closed.
	ErrClosed = errors.New("felix: closed")
	// ErrOutcomeUnknown matches any error after which a write may or may not have been applied, such as a lost
	// response.
	ErrOutcomeUnknown = errors.New("felix: write outcome unknown")
	// ErrDeliveryTimeout means that a record was not acknowledged within PublisherOptions.DeliveryTimeout. The error
	// wraps the last failure, and matches ErrOutcomeUnknown if the record may have been written.
	ErrDeliveryTimeout = errors.New("felix: delivery timed out")
	// ErrBufferFull means that Publisher.TryPublish did not enqueue the record because the buffer is full.
	ErrBufferFull = errors.New("felix: publish buffer is full")
	// ErrTooLarge means that a record or batch exceeds a size limit; see Record.
	ErrTooLarge = errors.New("felix: record too large")
	// ErrProtocol means that the server violated the protocol.
	ErrProtocol = errors.New("felix: protocol violation by the server")
)

// ConnectionError reports an unreachable server or a lost connection. A retry can succeed once the server is back.
type ConnectionError struct {
	// Addr is the server's address.
	Addr string
	// Err is the underlying error.
	Err error
}

// Error formats the address and the cause.
func (e *ConnectionError) Error() string {
	return "felix: connection to " + e.Addr + ": " + e.Err.Error()
}

// Unwrap returns the underlying error.
func (e *ConnectionError) Unwrap() error { return e.Err }

// Values of CursorError.Reason.
const (
	TooOld   = "too_old"   // retention has removed the offset
	InFuture = "in_future" // the offset is past the end of the shard
)

// CursorError reports that a requested offset is out of range.
type CursorError struct {
	Shard uint32
	// Reason is TooOld or InFuture.
	Reason string
	// Requested is the offset that is out of range.
	Requested int64
	// Available is the nearest valid offset: the log start offset or the end of the shard.
	Available int64
}

// Error implements the error interface.
func (e *CursorError) Error() string {
	if e.Reason == InFuture && e.Requested == 0 { // every shard that exists has reached offset 0
		return fmt.Sprintf("felix: shard %d no longer exists, as after a restore: subscribe again", e.Shard)
	}
	return fmt.Sprintf("felix: shard %d: offset %d is %s, %d is available", e.Shard, e.Requested,
		strings.ReplaceAll(e.Reason, "_", " "), e.Available)
}

// LaggedError reports that a subscriber to a durable stream overflowed its queue on the server. No events are lost:
// the next call resumes from ResumeFrom by reading the log. It is returned only with SubscribeOptions.ReportLag.
type LaggedError struct {
	Shard uint32
	// ResumeFrom is the offset of the next event that will be delivered.
	ResumeFrom int64
}

// Error implements the error interface.
func (e *LaggedError) Error() string {
	return fmt.Sprintf("felix: shard %d: the subscription fell behind, and resumes from offset %d", e.Shard, e.ResumeFrom)
}

// TruncatedError reports that the server has lost records that preceded the subscription's position, for example in
// a power failure or a restore from backup. Their offsets may hold other records now. The next call resumes from
// ResumeFrom, so undo the effects of earlier events at or above that offset. After Read or Records, read from that
// offset yourself.
type TruncatedError struct {
	Shard uint32
	// Position is the offset that the subscription was about to read.
	Position int64
	// ResumeFrom is where the old and the new records diverge, or an earlier offset if the server cannot tell.
	ResumeFrom int64
}

// Error implements the error interface.
func (e *TruncatedError) Error() string {
	return fmt.Sprintf("felix: shard %d: the log was truncated: offsets %d to %d were lost; resume from offset %[2]d",
		e.Shard, e.ResumeFrom, e.Position-1)
}

// GapError reports that a subscription to an ephemeral stream was interrupted by Err and may have missed events. The
// next call continues with new events.
type GapError struct {
	Shard uint32
	Err   error
}

// Error implements the error interface.
func (e *GapError) Error() string {
	return fmt.Sprintf("felix: shard %d: events may be missing because an ephemeral stream cannot be replayed: %v",
		e.Shard, e.Err)
}

// Unwrap returns the cause of the interruption.
func (e *GapError) Unwrap() error { return e.Err }

// OffsetMismatchError reports that a conditional write expected the wrong offset. Nothing was written.
type OffsetMismatchError struct {
	// Tail is the shard's next offset.
	Tail int64
}

// Error implements the error interface.
func (e *OffsetMismatchError) Error() string {
	return fmt.Sprintf("felix: not written: the shard's next offset is %d", e.Tail)
}

// SequenceError reports that the server rejected the producer ID or sequence number of an idempotent batch. The batch
// fails, and the publisher continues with a new producer ID.
type SequenceError struct {
	// Reason is unknown_producer, sequence_expired, sequence_reused or sequence_gap.
	Reason string
	// Uncertain reports that an earlier attempt may have written the batch.
	Uncertain bool
}

// Error implements the error interface.
func (e *SequenceError) Error() string {
	return "felix: batch sequence rejected: " + e.Reason
}

// Is matches ErrOutcomeUnknown if e.Uncertain is set.
func (e *SequenceError) Is(target error) bool { return target == ErrOutcomeUnknown && e.Uncertain }

// outcomeUnknownError wraps an error so that it also matches ErrOutcomeUnknown.
type outcomeUnknownError struct{ err error }

func (e *outcomeUnknownError) Error() string        { return ErrOutcomeUnknown.Error() + ": " + e.err.Error() }
func (e *outcomeUnknownError) Unwrap() error        { return e.err }
func (e *outcomeUnknownError) Is(target error) bool { return target == ErrOutcomeUnknown }

// notLeaderError is a redirect to the shard's leader. Callers see it only if the leader's address is unknown.
type notLeaderError struct {
	node, addr string
}

func (e *notLeaderError) Error() string {
	return "felix: not_leader: the shard is led by " + e.node + ", whose address is not known"
}

func errorFromWire(f *wire.Failure) error {
	return &Error{
		Code: Code(f.Code), Class: Class(f.Class()), Message: f.Message, Reason: f.Reason,
		RetryAfter: time.Duration(min(f.RetryAfterMillis.Or(0), maxRetryAfterMillis)) * time.Millisecond,
	}
}

// maxRetryAfterMillis caps the retry delay that a server can request.
const maxRetryAfterMillis = 60_000

// Retryable reports whether the failed call may succeed later and can be retried without risking a duplicate write.
func Retryable(err error) bool {
	if errors.Is(err, ErrOutcomeUnknown) {
		return false // an earlier attempt may have been applied
	}
	if errors.Is(err, ErrDeliveryTimeout) || errors.Is(err, ErrBufferFull) {
		return true
	}
	var rejection *Error
	if errors.As(err, &rejection) {
		return rejection.Class == ClassRetry || rejection.Class == ClassRetryAfter || rejection.Class == ClassRedirect
	}
	var connErr *ConnectionError
	return errors.As(err, &connErr)
}

// shouldRetry reports whether the client should resend a request after err. If the outcome is unknown, only
// idempotent requests are resent.
func shouldRetry(err error, idempotent bool) bool {
	var (
		rejection *Error
		connErr   *ConnectionError
	)
	switch {
	case needsNewToken(err):
		return true
	case errors.As(err, &rejection):
		return rejection.Class >= ClassRetry && rejection.Class <= ClassRedirect || idempotent &&
			rejection.Class == ClassOutcomeUnknown
	case errors.As(err, &connErr):
		return idempotent || !errors.Is(err, ErrOutcomeUnknown)
	}
	return false
}

// needsNewToken reports whether a request failed because its QUIC stream's token expired or was revoked. The request
// can succeed on a new stream.
func needsNewToken(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && (e.Reason == wire.ReasonTokenRejected || e.Code == CodeRevoked)
}
