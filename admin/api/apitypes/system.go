package apitypes

// NoRouteMessage is the Error.Message of a 404 for an unknown path, as opposed to a missing resource.
const NoRouteMessage = "no such endpoint"

// Error is the body of every error response.
type Error struct {
	Code    string `json:"code" jsonschema_description:"Stable error code for programs to match."`
	Message string `json:"message" jsonschema_description:"Human-readable explanation."`
	Index   *int   `json:"index,omitempty" jsonschema_description:"Position of the failed item in a batch request."`
}

// Page is one page of a list response.
type Page[T any] struct {
	Items      []T    `json:"items"`
	NextCursor string `json:"next_cursor,omitempty" jsonschema_description:"Pass as cursor, with the same filters, to get the next page. Omitted on the last page."`
}

// Status is the response of the liveness and readiness probes.
type Status struct {
	Status string `json:"status"`
}
