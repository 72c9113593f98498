package console

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"
)

// registryTransport calls the schema registry in process, as the user of a request.
type registryTransport struct{ request *request }

// RoundTrip implements http.RoundTripper.
func (t registryTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	r := t.request
	token, err := r.session.brokerToken(req.Context())
	if err != nil {
		return nil, err
	}
	// Drop the context's values. The registry would take the browser's connection for one of its own.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(req.Context(), cancel)()
	local := req.Clone(ctx)
	local.RemoteAddr = r.http.RemoteAddr
	local.Header.Set("Authorization", "Bearer "+token)
	local.Header.Set("Target-Sr-Cluster", r.tenant())
	resp := &recorder{header: http.Header{}}
	r.console.opts.Schemas.ServeHTTP(resp, local)
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	return &http.Response{
		StatusCode: cmp.Or(resp.status, http.StatusOK), Header: resp.header, Body: io.NopCloser(resp), Request: req,
	}, nil
}

func newRegistryClient(r *request) *sr.Client {
	client, _ := sr.NewClient(sr.HTTPClient(&http.Client{Transport: registryTransport{r}})) // the options are valid
	return client
}

// getFromRegistry decodes the resource at a path into out.
func getFromRegistry(ctx context.Context, r *request, out any, segments ...string) error {
	release, err := r.acquireRead(ctx) // a response can have megabytes
	if err != nil {
		return err
	}
	defer release()
	path := ""
	for _, s := range segments {
		path += subjectPath(s)
	}
	return registryError(newRegistryClient(r).Do(ctx, http.MethodGet, path, nil, out))
}

// subjectPath returns a slash and one segment of a path. It escapes dots, because ".." is a valid subject.
func subjectPath(name string) string {
	return "/" + strings.ReplaceAll(url.PathEscape(name), ".", "%2E")
}

var errRegistryUnavailable = unavailable("The schema registry is busy or unavailable. Try again.")

// registryError converts a failed request to a *problem. It returns other errors unchanged.
func registryError(err error) error {
	e, responded := errors.AsType[*sr.ResponseError](err)
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return errRegistryUnavailable
	case !responded:
		return err
	case e.StatusCode >= http.StatusInternalServerError, e.StatusCode == http.StatusTooManyRequests:
		return errRegistryUnavailable
	default:
		return &problem{e.StatusCode, e.Error()}
	}
}
