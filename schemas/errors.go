package schemas

import (
	"encoding/json"
	"fmt"
)

// The API's error codes. The first three digits are the HTTP status.
const (
	codeBadRequest        = 400
	codeUnauthenticated   = 401
	codeForbidden         = 40301
	codeNoRoute           = 404
	codeNoSubject         = 40401
	codeNoVersion         = 40402
	codeNoSchema          = 40403
	codeSubjectDeleted    = 40404
	codeSubjectNotDeleted = 40405
	codeVersionDeleted    = 40406
	codeVersionNotDeleted = 40407
	codeNoLevel           = 40408
	codeNoMode            = 40409
	codeBadMethod         = 405
	codeIncompatible      = 40901
	codeBadSchema         = 42201
	codeBadVersion        = 42202
	codeBadLevel          = 42203
	codeBadMode           = 42204
	codeNotPermitted      = 42205
	codeReferenced        = 42206
	codeBadSubject        = 42208
	codeTooLarge          = 42209
	codeBusy              = 429
	codeInternal          = 50001
	codeUnavailable       = 503
)

// Some clients match the messages of "not found" errors, so those have Confluent's wording.
func errNoSubject(subject string) error {
	return newError(codeNoSubject, "Subject '%s' not found.", subject)
}

// apiError is an error response.
type apiError struct {
	Code    int    `json:"error_code"`
	Message string `json:"message"`
}

func newError(code int, format string, args ...any) *apiError {
	return &apiError{code, fmt.Sprintf(format, args...)}
}

// Error implements the error interface.
func (e *apiError) Error() string { return e.Message }

func (e *apiError) response() response {
	status := e.Code
	if status > 999 {
		status /= 100
	}
	body, _ := json.Marshal(e) // it holds only plain data
	return response{status, body}
}
