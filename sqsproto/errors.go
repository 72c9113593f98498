package sqsproto

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
)

// The names of errors.
const (
	invalidParameterValue  = "InvalidParameterValue"
	missingParameter       = "MissingParameter"
	invalidAttributeName   = "InvalidAttributeName"
	invalidAttributeValue  = "InvalidAttributeValue"
	invalidMessageContents = "InvalidMessageContents"
	unsupportedOperation   = "UnsupportedOperation"

	queueDoesNotExist      = "QueueDoesNotExist"
	queueNameExists        = "QueueNameExists"
	messageNotInflight     = "MessageNotInflight"
	receiptHandleIsInvalid = "ReceiptHandleIsInvalid"

	emptyBatchRequest            = "EmptyBatchRequest"
	tooManyEntriesInBatchRequest = "TooManyEntriesInBatchRequest"
	batchEntryIDsNotDistinct     = "BatchEntryIdsNotDistinct"
	invalidBatchEntryID          = "InvalidBatchEntryId"
	batchRequestTooLong          = "BatchRequestTooLong"

	invalidClientTokenID  = "InvalidClientTokenId"
	signatureDoesNotMatch = "SignatureDoesNotMatch"
	accessDenied          = "AccessDenied"

	requestThrottled   = "RequestThrottled"
	serviceUnavailable = "ServiceUnavailable"
	internalFailure    = "InternalFailure"
)

// queryProtocolError is the response to a signed request that is not one of the JSON protocol.
const queryProtocolError = `<?xml version="1.0"?><ErrorResponse xmlns="http://queue.amazonaws.com/doc/2012-11-05/">` +
	`<Error><Type>Sender</Type><Code>AWS.SimpleQueueService.UnsupportedOperation</Code><Message>Of the APIs of AWS, ` +
	`Felix serves only SQS, and only its JSON protocol. An SDK from before November 2023 uses the query protocol: ` +
	`upgrade it.</Message></Error></ErrorResponse>`

// apiError is an error as the client gets it.
type apiError struct{ name, message string }

func (e *apiError) Error() string { return e.message }

func newError(name, format string, args ...any) *apiError {
	return &apiError{name, fmt.Sprintf(format, args...)}
}

func invalidf(format string, args ...any) error {
	return newError(invalidParameterValue, format, args...)
}

func missing(parameter string) error {
	return newError(missingParameter, "The request must contain the parameter %s.", parameter)
}

func (e *apiError) status() int {
	switch e.name {
	case invalidClientTokenID, signatureDoesNotMatch, accessDenied:
		return http.StatusForbidden
	case serviceUnavailable:
		return http.StatusServiceUnavailable
	case internalFailure:
		return http.StatusInternalServerError
	}
	return http.StatusBadRequest
}

func (e *apiError) isSendersFault() bool { return e.status() < http.StatusInternalServerError }

// isTransient reports whether the same request may succeed later.
func (e *apiError) isTransient() bool { return !e.isSendersFault() || e.name == requestThrottled }

// code returns the name of the error in the query protocol, which SDKs still report.
func (e *apiError) code() string {
	const prefix = "AWS.SimpleQueueService."
	switch {
	case e.name == queueDoesNotExist:
		return prefix + "NonExistentQueue"
	case e.name == queueNameExists:
		return "QueueAlreadyExists"
	case e.name == messageNotInflight, e.name == unsupportedOperation, strings.Contains(e.name, "Batch"):
		return prefix + e.name
	}
	return e.name
}

// queryError returns the header X-Amzn-Query-Error, without which the SDK for JavaScript fails.
func (e *apiError) queryError() string {
	if e.isSendersFault() {
		return e.code() + ";Sender"
	}
	return e.code() + ";Receiver"
}

func (e *apiError) body() any {
	return struct {
		Type    string `json:"__type"`
		Message string `json:"message"`
	}{"com.amazonaws.sqs#" + e.name, e.message}
}

// errorOf converts the error of a request, or of an entry in a batch.
func (c *call) errorOf(err error) *apiError {
	if e, ok := errors.AsType[*apiError](err); ok {
		return e
	}
	if errcode.IsSensitive(err) && c.ctx.Err() == nil {
		c.s.peerLog.Warn("request failed", zap.Error(err))
	}
	kind, message := errcode.Of(err), errcode.ClientMessage(err)
	overload, _ := errors.AsType[*errcode.OverloadError](err)
	switch status := kind.HTTP(); {
	case kind == errcode.GroupIDNotFound:
		return &apiError{queueDoesNotExist, "The specified queue does not exist."}
	case metadata.IsNotFinalized(err):
		return &apiError{unsupportedOperation, message}
	case status.Status == http.StatusUnauthorized:
		return &apiError{invalidClientTokenID, message}
	case status.Status == http.StatusForbidden:
		return &apiError{accessDenied, message}
	case status == errcode.HTTPQuotaExceeded, overload != nil && overload.Reason == errcode.TenantQuota:
		return &apiError{requestThrottled, message}
	// The HTTP API never gets the controller's kinds in the next three cases, and takes them for an unknown outcome.
	case kind == errcode.InvalidConfig:
		return &apiError{invalidAttributeValue, message}
	case service.IsInvalid(err), kind == errcode.InvalidPartitions:
		return &apiError{invalidParameterValue, message}
	case kind == errcode.NotController, kind == errcode.InvalidReplicationFactor:
		return &apiError{serviceUnavailable, message}
	case status == errcode.HTTPOutcomeUnknown:
		return &apiError{internalFailure, "the request may or may not have taken effect: " + message}
	default:
		return &apiError{serviceUnavailable, message}
	}
}
