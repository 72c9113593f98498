package cli

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/stall"
)

const (
	// maxResponseBytes limits a control API response body. It exceeds the size of the largest possible page.
	maxResponseBytes = 64 << 20
	// PageLimit is the number of items requested per page.
	PageLimit = 1000
)

// ControlClient is an HTTP client for the control API. It is not safe for concurrent use.
type ControlClient struct {
	App    *App
	base   string // base URL without a trailing slash
	http   *http.Client
	tokens client.TokenSource // nil if requests need no token
	Token  string             // the token of the latest request
	Tenant string

	fallbacks      []string // base URLs to try next if base cannot be reached
	probed         bool     // preferReady has run
	bootstrapToken string   // if set, sent instead of the bearer token
}

// NewControlClient creates a control API client from the settings without connecting. The caller must close it.
func (a *App) NewControlClient() (*ControlClient, error) {
	c, err := a.newAnonymousClient()
	if err != nil {
		return nil, err
	}
	if c.tokens, err = a.TokenProvider(auth.AudienceControlPlane); err != nil {
		return nil, err
	}
	if a.ControlToken != "" || a.ControlTokenFile != "" {
		if c.Token, err = LoadToken(a.ControlToken, a.ControlTokenFile, "controlplane-token-file"); err != nil {
			return nil, err
		}
	}
	if strings.ContainsFunc(c.Token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return nil, UsageErrorf("the control API token contains invalid characters")
	}
	if c.Tenant, err = a.ResolveTenant(c.Token); err != nil {
		return nil, err
	}
	return c, nil
}

// newAnonymousClient creates a control API client that sends no token.
func (a *App) newAnonymousClient() (*ControlClient, error) {
	urls, err := a.controlURLs()
	if err != nil {
		return nil, err
	}
	c := &ControlClient{App: a, base: urls[0], fallbacks: urls[1:]}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if err := LoadTLSFiles(conf, a.controlCAFile, "controlplane-ca-file", a.ClientCertFile, a.ClientKeyFile); err != nil {
		return nil, err
	}
	timeout := a.AttemptTimeout(len(urls))
	c.http = &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: network.HTTPDialer(timeout),
			TLSClientConfig: conf, ForceAttemptHTTP2: true, TLSHandshakeTimeout: timeout,
		},
		// Do not follow redirects, which could leak the token to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return c, nil
}

// controlURLs returns the base URLs in --controlplane-url, of which there is at least one.
func (a *App) controlURLs() (urls []string, _ error) {
	for text := range strings.SplitSeq(a.ControlURL, ",") {
		u, err := url.Parse(text)
		if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.RawQuery != "" ||
			u.Fragment != "" || u.User != nil {
			return nil, UsageErrorf("invalid --controlplane-url %q: expected http(s)://host:port", text)
		}
		if u.Scheme == "http" && !isLoopback(u.Hostname()) {
			a.Warnf("sending the token to %s in clear text: use https", u.Host)
		}
		urls = append(urls, strings.TrimSuffix(u.String(), "/"))
	}
	return urls, nil
}

// NewBootstrapClient returns a client for the bootstrap listener at baseURL. The caller must close it.
func (a *App) NewBootstrapClient(baseURL, token string) *ControlClient {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: network.HTTPDialer(a.Timeout)}
	return &ControlClient{App: a, base: baseURL, http: &http.Client{Transport: transport}, bootstrapToken: token}
}

// Close closes the client's idle connections.
func (c *ControlClient) Close() { c.http.CloseIdleConnections() }

// JoinPath builds a URL path from segments, escaping each one.
func JoinPath(segments ...string) string {
	var b strings.Builder
	for _, s := range segments {
		b.WriteString("/" + url.PathEscape(s))
	}
	return b.String()
}

// TenantPath returns the URL path of a resource in the configured tenant.
func (c *ControlClient) TenantPath(segments ...string) string {
	return JoinPath(append([]string{"v1", "tenants", c.Tenant}, segments...)...)
}

// NamespacePath returns the URL path of a resource in the configured namespace.
func (c *ControlClient) NamespacePath(segments ...string) string {
	return c.TenantPath(append([]string{"namespaces", c.App.Namespace}, segments...)...)
}

// RawResponse receives a response body that is not JSON. Pass a pointer to it to Do.
type RawResponse struct {
	MaxBytes int64
	Data     []byte
}

// APIError is an error response from the control API.
type APIError struct {
	Status  int
	Code    string
	Message string

	received string // Message, before it was reworded for a Felix token
}

// Error returns the server's message.
func (e *APIError) Error() string { return e.Message }

// Do sends one request. It fails if the response does not begin, or makes no progress, within --timeout. A non-nil in
// is sent as JSON, and the response is decoded into a non-nil out.
func (c *ControlClient) Do(ctx context.Context, method, path string, in, out any) error {
	_, err := c.DoWithStatus(ctx, method, path, in, out)
	return err
}

// DoWithStatus is like Do but also returns the HTTP status of a successful response.
func (c *ControlClient) DoWithStatus(ctx context.Context, method, path string, in, out any) (status int, err error) {
	status, err = c.sendWithToken(ctx, method, path, in, out)
	source, renewable := c.tokens.(interface{ Invalidate(token string) })
	if e, ok := errors.AsType[*APIError](err); ok && e.Status == http.StatusUnauthorized && renewable {
		source.Invalidate(c.Token) // its signing key may have been retired
		return c.sendWithToken(ctx, method, path, in, out)
	}
	return status, err
}

func (c *ControlClient) sendWithToken(ctx context.Context, method, path string, in, out any) (status int, err error) {
	if c.tokens != nil {
		if c.Token, err = c.tokens.Token(ctx); err != nil {
			return 0, err
		}
	}
	if !c.probed && len(c.fallbacks) > 0 {
		c.probed = true
		c.preferReady(ctx)
	}
	ctx, cancel := stall.WithTimeout(ctx, c.App.Timeout, context.DeadlineExceeded)
	defer cancel()
	return c.send(ctx, method, path, in, out, len(c.fallbacks), nil)
}

// ChooseAgain makes the next request check which node is ready. Commands that wait for the cluster use it.
func (c *ControlClient) ChooseAgain() { c.probed = false }

// preferReady moves the first URL whose node is ready to the front. A node that is cut off from the controllers still
// accepts connections, but has outdated metadata and cannot change it. If no node is ready, the order stays.
func (c *ControlClient) preferReady(ctx context.Context) {
	urls := append([]string{c.base}, c.fallbacks...)
	for i, base := range urls {
		probe := ControlClient{App: c.App, base: base, http: c.http}
		ctx, cancel := stall.WithTimeout(ctx, min(time.Second, c.App.AttemptTimeout(len(urls))), context.DeadlineExceeded)
		_, err := probe.send(ctx, http.MethodGet, "/v1/system/ready", nil, nil, 0, nil)
		cancel()
		if err == nil {
			c.base, c.fallbacks = base, slices.Delete(urls, i, i+1)
			return
		}
	}
}

// send makes a request to the first URL that accepts a connection. It tries up to retries fallbacks. If none does,
// it reports certificateErr, the rejection of an earlier URL's certificate, because the last node may merely be down.
func (c *ControlClient) send(
	ctx context.Context, method, path string, in, out any, retries int, certificateErr error,
) (int, error) {
	var body io.Reader
	if in != nil {
		text, err := json.Marshal(in)
		if err != nil {
			return 0, err
		}
		body = bytes.NewReader(text)
	}
	req, err := http.NewRequestWithContext(ctx, method, c.base+path, body)
	if err != nil {
		return 0, UsageErrorf("--controlplane-url: %w", err)
	}
	if c.bootstrapToken != "" {
		req.Header.Set("X-Felix-Bootstrap-Token", c.bootstrapToken)
	} else if c.Token != "" {
		req.Header.Set("Authorization", "Bearer "+c.Token)
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("User-Agent", "felixctl/"+Version)
	if in != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	resp, err := c.http.Do(req.WithContext(httptrace.WithClientTrace(ctx, trace)))
	if isCertificateError(err) {
		certificateErr = c.transportError(ctx, err)
	}
	if err != nil && !connected.Load() {
		if retries > 0 {
			// Nothing was sent, so a retry is safe. The URL stays in the list, because its node may be restarting.
			c.base, c.fallbacks = c.fallbacks[0], append(c.fallbacks[1:], c.base)
			return c.send(ctx, method, path, in, out, retries-1, certificateErr)
		}
		if certificateErr != nil && !errors.Is(context.Cause(ctx), context.Canceled) {
			return 0, certificateErr
		}
	}
	if err != nil {
		return 0, c.transportError(ctx, err)
	}
	defer func() { _ = resp.Body.Close() }()
	response := stall.WatchReader(ctx, resp.Body)
	if raw, ok := out.(*RawResponse); ok && resp.StatusCode == http.StatusOK {
		raw.Data, err = io.ReadAll(http.MaxBytesReader(nil, io.NopCloser(response), raw.MaxBytes))
		if err != nil && !errors.As(err, new(*http.MaxBytesError)) {
			err = c.transportError(ctx, err)
		}
		return resp.StatusCode, err
	}
	text, err := io.ReadAll(io.LimitReader(response, maxResponseBytes+1))
	if err != nil {
		return 0, c.transportError(ctx, err)
	}
	if len(text) > maxResponseBytes {
		return 0, fmt.Errorf("the response from %s exceeds %d bytes", c.base, maxResponseBytes)
	}
	if resp.StatusCode < 200 || resp.StatusCode > 299 {
		return 0, c.responseError(path, resp, text)
	}
	if out == nil {
		return resp.StatusCode, nil
	}
	if err := json.Unmarshal(text, out); err != nil {
		return 0, fmt.Errorf("cannot decode the response from %s: %w", c.base, err)
	}
	return resp.StatusCode, nil
}

// transportError converts a network or TLS failure into a user-facing error with a hint.
func (c *ControlClient) transportError(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		if err = context.Cause(ctx); !errors.Is(err, context.DeadlineExceeded) {
			return ctx.Err()
		}
	}
	if explained := c.App.NetworkError(c.base, "--controlplane-url", err); explained != nil {
		return explained
	}
	var out *url.Error
	if errors.As(err, &out) {
		err = out.Err
	}
	if expired := ExpiredCertificateError(c.base, err); expired != nil {
		return expired
	}
	var name x509.HostnameError
	var plain tls.RecordHeaderError
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return UnreachableErrorf("no response from the control API at %s within %s: the server or the network has "+
			"stalled; check both, or try a longer --timeout", c.base, c.App.Timeout)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return UnreachableErrorf("the connection to the control API at %s ended during a response: try again", c.base)
	case IsUnknownAuthority(err):
		return WithMessage(ExitUnreachable, err, "the certificate of "+c.base+" is signed by an unknown authority: "+
			"specify the CA with --controlplane-ca-file")
	case errors.As(err, &name):
		return UnreachableErrorf("the certificate of %s does not match the host name: %w", c.base, err)
	case errors.As(err, &plain), errors.Is(err, http.ErrSchemeMismatch):
		return WithMessage(ExitUnreachable, err, "the server at "+c.base+" does not use TLS: use http://")
	}
	return UnreachableErrorf("cannot reach the control API at %s (%w): start a server with `felix serve`, "+
		"or check --controlplane-url", c.base, err)
}

// responseError converts a non-2xx response into a user-facing error with a hint and an exit status.
func (c *ControlClient) responseError(path string, resp *http.Response, text []byte) error {
	var body apitypes.Error
	if resp.StatusCode == http.StatusRequestHeaderFieldsTooLarge {
		return RejectedErrorf("%s rejected the token as too large: have the identity provider send fewer groups", c.base)
	}
	if err := json.Unmarshal(text, &body); err != nil || body.Message == "" {
		// The response probably came from a proxy or an unrelated server.
		return RejectedErrorf("%s returned %s, which is not a control API response: check --controlplane-url", c.base,
			resp.Status)
	}
	serverErr := &APIError{Status: resp.StatusCode, Code: body.Code, Message: body.Message, received: body.Message}
	status, hint := ExitRejected, ""
	switch serverErr.Status {
	case http.StatusUnauthorized:
		serverErr.Message, hint = "the control API rejected the token, or the tenant does not exist",
			TokenHint(c.Token, auth.AudienceControlPlane, c.Tenant)
	case http.StatusNotFound:
		status = ExitNotFound
		if serverErr.Message == apitypes.NoRouteMessage {
			status, hint = ExitRejected,
				"the server does not support this operation, or --controlplane-url includes an extra path"
		} else if c.requiresOnlyNamespace(path) {
			hint = "see felixctl namespace ls, or create it with felixctl namespace create " + c.App.Namespace
		}
	case http.StatusServiceUnavailable:
		if status, hint = ExitUnreachable, "try again"; !strings.HasSuffix(path, "dry_run=true") {
			hint = "check whether the request took effect, then try again"
		}
	case http.StatusInternalServerError:
		status = ExitFailure
	}
	message := serverErr.Message
	if hint != "" {
		message += ": " + hint
	}
	return WithMessage(status, serverErr, fmt.Sprintf("%s (%d %s)", message, resp.StatusCode, body.Code))
}

// requiresOnlyNamespace reports whether path is the current namespace or one of its collections. A 404 for such a path
// means that the namespace does not exist.
func (c *ControlClient) requiresOnlyNamespace(path string) bool {
	path, _, _ = strings.Cut(path, "?")
	return path == c.NamespacePath() || path == c.NamespacePath("streams") || path == c.NamespacePath("caches")
}

// ListItems iterates over all items of a paginated control API list. --timeout applies to each page separately.
func ListItems[T any](ctx context.Context, c *ControlClient, path string, query url.Values) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		q := url.Values{"limit": {strconv.Itoa(PageLimit)}}
		for k, v := range query {
			q[k] = v
		}
		for {
			var page apitypes.Page[T]
			if err := c.Do(ctx, http.MethodGet, path+"?"+q.Encode(), nil, &page); err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, item := range page.Items {
				if !yield(item, nil) {
					return
				}
			}
			if page.NextCursor == "" {
				return
			}
			if page.NextCursor == q.Get("cursor") {
				var none T
				yield(none, errors.New("pagination failed: the server returned the same cursor twice"))
				return
			}
			q.Set("cursor", page.NextCursor)
		}
	}
}

// StreamsPath returns the URL path of the streams in the configured tenant.
func StreamsPath(c *ControlClient) string { return c.TenantPath("streams") }

// TenantsPath returns the URL path of the tenant list.
func TenantsPath(*ControlClient) string { return JoinPath("v1", "tenants") }

// NamespacesPath returns the URL path of the namespaces in the configured tenant.
func NamespacesPath(c *ControlClient) string { return c.TenantPath("namespaces") }

// ShardsPath returns the URL path of the cluster-wide shard assignment list.
func ShardsPath(*ControlClient) string { return JoinPath("v1", "shard-assignments") }

// kindStream is the shard kind of streams, as opposed to caches.
const kindStream = "stream"

// StreamShards returns the shard assignments of one stream, in shard order. The API cannot filter by stream, but its
// list is sorted, so the scan stops after the stream's last shard.
func (c *ControlClient) StreamShards(
	ctx context.Context, tenant, namespace, name string,
) ([]apitypes.Assignment, error) {
	return c.Shards(ctx, apitypes.ShardName{TenantID: tenant, Namespace: namespace, Kind: kindStream, Stream: name})
}

// Shards is like StreamShards for a stream or a cache. It ignores of.Shard.
func (c *ControlClient) Shards(ctx context.Context, of apitypes.ShardName) ([]apitypes.Assignment, error) {
	out := []apitypes.Assignment{}
	for s, err := range ListItems[apitypes.Assignment](ctx, c, ShardsPath(c), nil) {
		if err != nil {
			return nil, err
		}
		switch slices.Compare([]string{s.TenantID, s.Namespace, s.Kind, s.Stream},
			[]string{of.TenantID, of.Namespace, of.Kind, of.Stream}) {
		case 0:
			out = append(out, s)
		case 1:
			return sortShards(out), nil
		}
	}
	return sortShards(out), nil
}

func sortShards(list []apitypes.Assignment) []apitypes.Assignment {
	slices.SortFunc(list, func(x, y apitypes.Assignment) int { return cmp.Compare(x.Shard, y.Shard) })
	return list
}
