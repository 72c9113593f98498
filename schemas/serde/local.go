package serde

import (
	"bytes"
	"context"
	"io"
	"net/http"

	"github.com/twmb/franz-go/pkg/sr"
)

// newLocalClient returns a client of a registry in this process.
func newLocalClient(registry http.Handler) *sr.Client {
	client, _ := sr.NewClient(sr.HTTPClient(&http.Client{Transport: localTransport{registry}})) // the options are valid
	return client
}

type localTransport struct{ registry http.Handler }

func (t localTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	// Drop the context's values. The registry would take the caller's connection for one of its own.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(req.Context(), cancel)()
	w := &responseBuffer{header: http.Header{}, status: http.StatusOK}
	t.registry.ServeHTTP(w, req.WithContext(ctx))
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: w.status, Header: w.header, Body: io.NopCloser(w), Request: req}, nil
}

type responseBuffer struct {
	bytes.Buffer
	header http.Header
	status int
}

func (w *responseBuffer) Header() http.Header    { return w.header }
func (w *responseBuffer) WriteHeader(status int) { w.status = status }
