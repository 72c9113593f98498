package errcode

import "net/http"

// HTTP is the representation of a Kind in the HTTP API. See docs/reference/http-api.md.
type HTTP struct {
	Status int
	Code   string
}

// The errors of the HTTP API that depend on more than a Kind.
var (
	HTTPUnavailable    = HTTP{http.StatusServiceUnavailable, "unavailable"}
	HTTPOutcomeUnknown = HTTP{http.StatusGatewayTimeout, "outcome_unknown"}
	HTTPQuotaExceeded  = HTTP{http.StatusTooManyRequests, "quota_exceeded"}
	HTTPLogReplaced    = HTTP{http.StatusConflict, "log_replaced"}
)

// HTTP returns the error of the HTTP API for k. It follows the native protocol, except where HTTP has a closer status.
func (k Kind) HTTP() HTTP {
	native := k.Felix()
	switch {
	case k == BatchTooLarge, k == RecordListTooLarge:
		return HTTP{http.StatusRequestEntityTooLarge, "too_large"}
	case k == OffsetOutOfRange:
		return HTTP{http.StatusRequestedRangeNotSatisfiable, "offset_out_of_range"}
	case k == IDReused:
		return HTTP{http.StatusUnprocessableEntity, "id_reused"}
	case k == ThrottlingQuotaExceeded, k == LimitExceeded:
		return HTTPQuotaExceeded
	case native.Retry == retryOutcomeUnknown:
		return HTTPOutcomeUnknown
	}
	switch native.Code {
	case felixUnauthenticated, felixRevoked:
		return HTTP{http.StatusUnauthorized, "unauthenticated"}
	case felixForbidden:
		return HTTP{http.StatusForbidden, "forbidden"}
	case felixNotFound:
		return HTTP{http.StatusNotFound, "not_found"}
	case felixInvalidRequest:
		return HTTP{http.StatusBadRequest, "invalid_request"}
	case felixStaleClaim:
		return HTTP{http.StatusConflict, "stale_receipt"}
	case felixOverloaded:
		return HTTP{http.StatusServiceUnavailable, "overloaded"}
	default:
		return HTTPUnavailable
	}
}
