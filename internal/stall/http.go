package stall

import (
	"io"
	"net/http"
)

// RoundTrip calls next. The progress of the request's body and of its response extends the timeouts that [WithTimeout]
// has added to the request's context.
func RoundTrip(next http.RoundTripper, req *http.Request) (*http.Response, error) {
	var progress Meter
	Watch(req.Context(), &progress)
	watched := func(body io.ReadCloser) io.ReadCloser {
		return struct {
			io.Reader
			io.Closer
		}{&MarkingReader{Reader: body, Mark: progress.Mark}, body}
	}
	if req.Body != nil && req.Body != http.NoBody {
		req = req.Clone(req.Context()) // a RoundTripper must not modify its request
		req.Body = watched(req.Body)
	}
	resp, err := next.RoundTrip(req)
	if err == nil {
		resp.Body = watched(resp.Body)
	}
	return resp, err
}
