package ctl

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/auth"
)

const (
	// @ limits a control API response body. It exceeds the size of the largest possible page.
	maxResponseBytes = 64 << 20
	// @ is the number of items requested per page.
	pageLimit = 1000
)

// @ is an HTTP client for the control API.
type controlClient struct {
	app    *app
	base   string // base URL without a trailing slash
	http   *http.Client
	token  string
	tenant string

	bootstrapToken string // if set, sent instead of the bearer token
}

// @ creates a control API client from the settings without connecting. The caller must close it.
func (a *app) newControlClient() (*controlClient, error) {
	u, err := url.Parse(a.controlURL)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.RawQuery != "" || u.Fragment != "" || u.User != nil {
		return nil, usageErrorf("invalid --controlplane-url %q: expected http(s)://host:port", a.controlURL)
	}
	if a.controlToken == "" && a.controlTokenFile == "" {
		return nil, usageErrorf("no control API token: pass --controlplane-token-file or use a context (for a development node, --config data/dev/felixctl.toml)")
	}
	c := &controlClient{app: a, base: strings.TrimSuffix(u.String(), "/")}
	if c.token, err = loadToken(a.controlToken, a.controlTokenFile, "controlplane-token-file"); err != nil {
		return nil, err
	}
	if strings.ContainsFunc(c.token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return nil, usageErrorf("the control API token contains invalid characters")
	}
	if c.tenant, err = a.resolveTenant(c.token); err != nil {
		return nil, err
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if err := loadTLSFiles(conf, a.controlCAFile, "controlplane-ca-file", a.clientCertFile, a.clientKeyFile); err != nil {
		return nil, err
	}
	if u.Scheme == "http" && !isLoopback(u.Hostname()) {
		a.warnf("sending the token to %s in clear text: use https", u.Host)
	}
	c.http = &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: a.timeout}).DialContext, TLSClientConfig: conf, ForceAttemptHTTP2: true,
		},
		// Do not follow redirects, which could leak the token to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return c, nil
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

func (c *controlClient) close() { c.http.CloseIdleConnections() }

// @ builds a URL path from segments, escaping each one.
func joinPath(segments ...string) string {
	var b strings.Builder
	for _, s := range segments {
		b.WriteString("/" + url.PathEscape(s))
	}
	return b.String()
}

// @ returns the URL path of a resource in the configured tenant.
func (c *controlClient) tenantPath(segments ...string) string {
	return joinPath(append([]string{"v1", "tenants", c.tenant}, segments...)...)
}

func (c *controlClient) namespacePath(segments ...string) string {
	return c.tenantPath(append([]string{"namespaces", c.app.namespace}, segments...)...)
}

// @ is the server's 404 message for an unknown endpoint, as opposed to a nonexistent resource.
const noRouteMessage = "there is nothing at this path"

// @ is an error response from the control API.
type APIError struct {
	Status  int
	Code    string `json:"code"`
	Message string `json:"message"`
}

// @ returns the server's message.
func (e *APIError) Error() string { return e.Message }

// @ sends one request, limited by --timeout. A non-nil in is sent as JSON, and the response is decoded into a non-nil
// out.
func (c *controlClient) do(ctx context.Context, method, path string, in, out any) error {
	_, err := c.doWithStatus(ctx, method, path, in, out)
	return err
}

// @ is like Do but also returns the HTTP status of a successful response.
func (c *controlClient) doWithStatus(ctx context.Context, method, path string, in, out any) (status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.app.timeout)
	defer cancel()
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
		return 0, usageErrorf("--controlplane-url: %w", err)
	}
	if c.bootstrapToken != "" {
		req.Header.Set("X-Felix-Bootstrap-Token", c.bootstrapToken)
	} else {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("User-Agent", "felixctl/"+Version)
	if in != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return 0, c.transportError(ctx, err)
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1))
	if err != nil {
		return 0, c.transportError(ctx, err)
	}
	if len(text) > maxResponseBytes {
		return 0, fmt.Errorf("the response from %s exceeds %d bytes", c.base, maxResponseBytes)
	}
	if resp.StatusCode < 200 || resp.StatusCode > 299 {
		return 0, c.responseError(resp, text)
	}
	if out == nil {
		return resp.StatusCode, nil
	}
	if err := json.Unmarshal(text, out); err != nil {
		return 0, fmt.Errorf("cannot decode the response from %s: %w", c.base, err)
	}
	return resp.StatusCode, nil
}

// @ converts a network or TLS failure into a user-facing error with a hint.
func (c *controlClient) transportError(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return ctx.Err()
	}
	var out *url.Error
	if errors.As(err, &out) {
		err = out.Err
	}
	var unknown x509.UnknownAuthorityError
	var name x509.HostnameError
	var plain tls.RecordHeaderError
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return unreachableErrorf("no response from the control API at %s within %s: it may be overloaded; try a longer --timeout", c.base, c.app.timeout)
	case errors.As(err, &unknown):
		return unreachableErrorf("the certificate of %s is signed by an unknown authority: specify the CA with --controlplane-ca-file", c.base)
	case errors.As(err, &name):
		return unreachableErrorf("the certificate of %s does not match the host name: %w", c.base, err)
	case errors.As(err, &plain), strings.Contains(err.Error(), "server gave HTTP response to HTTPS client"):
		return unreachableErrorf("the server at %s does not use TLS: use http://", c.base)
	}
	return unreachableErrorf("cannot reach the control API at %s (%w): start a server with `felix serve`, or check --controlplane-url", c.base, err)
}

// @ converts a non-2xx response into a user-facing error with a hint and an exit status.
func (c *controlClient) responseError(resp *http.Response, text []byte) error {
	serverErr := &APIError{Status: resp.StatusCode}
	if err := json.Unmarshal(text, serverErr); err != nil || serverErr.Message == "" {
		// The response probably came from a proxy or an unrelated server.
		return rejectedErrorf("%s returned %s, which is not a control API response: check --controlplane-url", c.base, resp.Status)
	}
	serverErr.Status = resp.StatusCode
	status, hint := exitRejected, ""
	switch serverErr.Status {
	case http.StatusUnauthorized:
		serverErr.Message, hint = "the control API rejected the token, or the tenant does not exist", c.tokenAdvice()
	case http.StatusNotFound:
		status = exitNotFound
		if serverErr.Message == noRouteMessage {
			status, hint = exitRejected, "the server does not support this operation, or --controlplane-url includes an extra path"
		}
		if space := c.app.namespace; serverErr.Message == "namespace "+space+" does not exist" {
			hint = "see felixctl namespace ls, or create it with felixctl namespace create " + space
		}
	case http.StatusServiceUnavailable:
		status, hint = exitUnreachable, "check whether the request took effect, then try again"
	case http.StatusInternalServerError:
		status = exitFailure
	}
	message := serverErr.Message
	if hint != "" {
		message += ": " + hint
	}
	return &statusError{status: status, err: &messageError{text: message + " (" + codeOf(serverErr) + ")", cause: serverErr}}
}

func codeOf(serverErr *APIError) string {
	return strconv.Itoa(serverErr.Status) + " " + serverErr.Code
}

// tokenAdvice says what is wrong with the token, as far as it can be seen from here.
func (c *controlClient) tokenAdvice() string {
	return tokenHint(c.token, auth.AudienceControlPlane, c.tenant)
}

func tokenHint(token, audience, tenant string) string {
	claims, err := auth.Look(token)
	switch {
	case err != nil:
		return "not a Felix token (" + auth.DetailOf(err) + ")"
	case claims.Audience != audience:
		return fmt.Sprintf("the token is for audience %s, but this command requires %s", claims.Audience, audience)
	case !time.Now().Before(claims.Expires):
		return "the token expired at " + claims.Expires.UTC().Format(time.RFC3339)
	case claims.Tenant != tenant && strings.HasPrefix(claims.KeyID, auth.DevelopmentKeyPrefix):
		mint := "felixctl token mint --tenant " + tenant
		if audience == auth.AudienceControlPlane {
			mint += " --audience controlplane"
		}
		return fmt.Sprintf("the token is for tenant %s, but --tenant is %s: create a token with `%s`", claims.Tenant, tenant, mint)
	case claims.Tenant != tenant:
		return fmt.Sprintf("the token is for tenant %s, but --tenant is %s", claims.Tenant, tenant)
	default:
		return "inspect the token with felixctl token show"
	}
}

// @ iterates over all items of a paginated control API list. --timeout applies to each page separately.
func listItems[T any](ctx context.Context, c *controlClient, path string, query url.Values) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		q := url.Values{"limit": {strconv.Itoa(pageLimit)}}
		for k, v := range query {
			q[k] = v
		}
		for {
			var page struct {
				Items []T    `json:"items"`
				Next  string `json:"next_cursor"`
			}
			if err := c.do(ctx, http.MethodGet, path+"?"+q.Encode(), nil, &page); err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, item := range page.Items {
				if !yield(item, nil) {
					return
				}
			}
			if page.Next == "" {
				return
			}
			if page.Next == q.Get("cursor") {
				var none T
				yield(none, errors.New("pagination failed: the server returned the same cursor twice"))
				return
			}
			q.Set("cursor", page.Next)
		}
	}
}
