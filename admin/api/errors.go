package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/felixlog/felix/admin/action"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// Machine-readable error codes. metadata.ConflictError supplies additional ones.
const (
	codeInvalidRequest   = "invalid_request"
	codeUnauthenticated  = "unauthenticated"
	codeForbidden        = "forbidden"
	codeNotFound         = "not_found"
	codeMethodNotAllowed = "method_not_allowed"
	codeTooLarge         = "too_large"
	codeUnsupportedType  = "unsupported_media_type"
	codeExists           = metadata.ConflictExists
	codeUnplaceable      = "unplaceable"
	codeNoSpace          = "no_space"
	codeRegionNotAllowed = "region_not_allowed"
	codeLimitExceeded    = "limit_exceeded"
	codeLockout          = "own_credential"
	codeNotOpen          = "not_a_development_container"
	codeNotTiered        = "not_tiered"
	codeThrottled        = "too_many_attempts"
	codeUnavailable      = "unavailable"
	codeDraining         = "draining"
	codeInternal         = "internal"
)

// apiError is an error that is reported to the client.
type apiError struct {
	status  int
	code    string
	message string
	index   int // index of the failed batch item, or -1
}

// Error implements error.
func (e *apiError) Error() string { return e.message }

func newError(status int, code, format string, args ...any) *apiError {
	return &apiError{status: status, code: code, message: fmt.Sprintf(format, args...), index: -1}
}

func badRequest(format string, args ...any) *apiError {
	return newError(http.StatusBadRequest, codeInvalidRequest, format, args...)
}

// unauthenticated returns the 401 error used for every invalid token and for unknown tenants.
func unauthenticated() *apiError {
	return newError(http.StatusUnauthorized, codeUnauthenticated,
		"invalid token or unknown tenant: send Authorization: Bearer with a token for this tenant and audience "+
			"felix-controlplane")
}

// forbidden returns a 403 error that names the missing permission without revealing whether the object exists.
func forbidden(perm, object string) *apiError {
	return newError(http.StatusForbidden, codeForbidden, "requires permission %s on %s", perm, object)
}

func notFound(format string, args ...any) *apiError {
	return newError(http.StatusNotFound, codeNotFound, format, args...)
}

// toAPIError maps err to a client-facing error. Unrecognized errors become a 500 that hides the original message.
func toAPIError(err error) *apiError {
	var a *apiError
	if errors.As(err, &a) {
		return a
	}
	if e, ok := errors.AsType[*action.Error](err); ok {
		return newError(e.Status, e.Code, "%s", e.Message)
	}
	var c *metadata.ConflictError
	if errors.As(err, &c) {
		return newError(http.StatusConflict, c.Code, "%s", c.Text)
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return unavailable()
	}
	switch errcode.Of(err) {
	case errcode.InvalidTopic, errcode.InvalidPartitions, errcode.InvalidConfig, errcode.InvalidRequest,
		errcode.RecordListTooLarge:
		return badRequest("%s", errcode.ClientMessage(err))
	case errcode.InvalidReplicationFactor, errcode.EligibleLeadersNotAvailable:
		// Out-of-range values are rejected before proposing, so this means that too few nodes are live.
		return newError(http.StatusConflict, codeUnplaceable, "%s", errcode.ClientMessage(err))
	case errcode.PolicyViolation, errcode.LimitExceeded:
		return newError(http.StatusConflict, codeLimitExceeded, "%s", errcode.ClientMessage(err))
	case errcode.TopicExists:
		return newError(http.StatusConflict, codeExists, "%s", errcode.ClientMessage(err))
	case errcode.ResourceNotFound, errcode.UnknownShard, errcode.UnknownTopicID:
		return notFound("%s", errcode.ClientMessage(err))
	case errcode.QuorumTimeout, errcode.NotController, errcode.StorageFailed, errcode.Overloaded,
		errcode.LeadershipLost, errcode.Draining:
		return unavailable()
	default:
		return newError(http.StatusInternalServerError, codeInternal, "internal error; see the server log")
	}
}

func credentialUnconfirmed() *apiError {
	return newError(http.StatusServiceUnavailable, codeUnavailable, "%s", access.ErrUnconfirmed)
}

const noResponse = "the metadata log did not respond in time"

func unavailable() *apiError {
	return newError(http.StatusServiceUnavailable, codeUnavailable, noResponse)
}
