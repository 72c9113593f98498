package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/stall"
)

// Credentials identifies a user that was created with "felixctl user create".
type Credentials struct {
	// URLs lists base URLs of the REST API on controllers, such as "https://felix-1:8443". They are tried in turn.
	URLs []string
	// Tenant is the user's tenant. Default: "default".
	Tenant string
	User   string
	// Secret is read for every exchange. Use a TokenFile to rotate it while the client runs, or else a StaticToken.
	Secret TokenSource
	// Audience is "felix-broker" (the default) for a Client, or "felix-controlplane" for an Admin.
	Audience string
	// CAFile is a PEM file with the CAs that verify the API. Default: the system roots.
	CAFile string
	// HTTPClient, if set, sends the requests, and CAFile is ignored.
	HTTPClient *http.Client
}

const (
	// exchangeTimeout limits the request to one URL. It allows for the server's delay after failed attempts.
	exchangeTimeout = 10 * time.Second
	// earlyRenewalTimeout limits a renewal while the current token is still valid.
	earlyRenewalTimeout = time.Second
	// renewalRetryDelay is the pause after such a renewal has failed.
	renewalRetryDelay = 5 * time.Second
)

// RenewingToken is a TokenSource that exchanges a user's secret for short-lived tokens. It renews a token on the first
// use after two thirds of its lifetime. If that fails, it uses the old token until it expires.
type RenewingToken struct {
	credentials Credentials
	exchanging  chan struct{} // held during an exchange; guards nextURL
	nextURL     int

	mu               sync.Mutex
	token            string
	renewAt, expires time.Time
}

// NewRenewingToken returns a token source for c. It does not contact a server.
func NewRenewingToken(c Credentials) (*RenewingToken, error) {
	if len(c.URLs) == 0 || c.User == "" || c.Secret == nil {
		return nil, errors.New("felix: Credentials requires URLs, User and Secret")
	}
	c.Tenant, c.Audience = cmp.Or(c.Tenant, "default"), cmp.Or(c.Audience, audienceBroker)
	if c.HTTPClient == nil {
		var err error
		if c.HTTPClient, err = newHTTPClient(c.CAFile); err != nil {
			return nil, err
		}
	}
	return &RenewingToken{credentials: c, exchanging: make(chan struct{}, 1)}, nil
}

// newHTTPClient returns a client for the REST API that follows no redirect and keeps no idle connection.
func newHTTPClient(caFile string, certificates ...tls.Certificate) (*http.Client, error) {
	conf, err := (&Config{CAFile: caFile, Certificates: certificates}).tlsConfig()
	if err != nil {
		return nil, err
	}
	conf.NextProtos = nil
	return &http.Client{
		Transport: &http.Transport{
			TLSClientConfig: conf, Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true,
			DialContext: network.HTTPDialer(adminTimeout),
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, nil
}

// Token returns a valid token. If the server rejects the secret, the error is an *Error with CodeUnauthenticated.
func (r *RenewingToken) Token(ctx context.Context) (string, error) {
	select {
	case r.exchanging <- struct{}{}:
		defer func() { <-r.exchanging }()
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
	now := time.Now().Round(0) // the monotonic clock stops while the machine is suspended
	r.mu.Lock()
	old, valid, due := r.token, now.Before(r.expires), !now.Before(r.renewAt)
	r.mu.Unlock()
	if valid && !due {
		return old, nil
	}
	if valid {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, earlyRenewalTimeout)
		defer cancel()
	}
	token, lifetime, err := r.exchange(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		r.token, r.renewAt, r.expires = token, now.Add(lifetime*2/3), now.Add(lifetime)
	case valid:
		r.renewAt = now.Add(renewalRetryDelay)
	default:
		return "", err
	}
	return r.token, nil
}

// Invalidate discards token after a server has rejected it, so that Token gets a new one. A Client calls it on any
// TokenSource that has this method.
func (r *RenewingToken) Invalidate(token string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.token == token {
		r.expires = time.Time{}
	}
}

// exchange tries each URL, starting with the one that last responded.
func (r *RenewingToken) exchange(ctx context.Context) (token string, lifetime time.Duration, err error) {
	c := &r.credentials
	secret, err := c.Secret.Token(ctx)
	if err != nil {
		return "", 0, err
	}
	for range c.URLs {
		token, lifetime, err = c.exchangeAt(ctx, c.URLs[r.nextURL], secret)
		if _, rejected := errors.AsType[*Error](err); err == nil || rejected {
			return token, lifetime, err
		}
		if r.nextURL = (r.nextURL + 1) % len(c.URLs); ctx.Err() != nil {
			break
		}
	}
	return "", 0, fmt.Errorf("felix: cannot get a token: %w", err)
}

func (c *Credentials) exchangeAt(ctx context.Context, base, secret string) (string, time.Duration, error) {
	ctx, cancel := stall.WithTimeout(ctx, exchangeTimeout, context.DeadlineExceeded)
	defer cancel()
	target := strings.TrimRight(base, "/") + "/v1/tenants/" + url.PathEscape(c.Tenant) + "/token/exchange"
	body := strings.NewReader(fmt.Sprintf(`{"audience":%q}`, c.Audience))
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target, body)
	if err != nil {
		return "", 0, err
	}
	req.Header.Set("Content-Type", "application/json")
	req.SetBasicAuth(c.User, secret)
	resp, err := c.HTTPClient.Do(req)
	if err != nil {
		return "", 0, err
	}
	defer func() { _ = resp.Body.Close() }()
	var out struct {
		Token     string `json:"felix_token"`
		ExpiresIn int32  `json:"expires_in"`
		Message   string `json:"message"`
	}
	err = json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&out)
	switch {
	case resp.StatusCode == http.StatusUnauthorized:
		return "", 0, &Error{Code: CodeUnauthenticated, Class: ClassFatal, Message: out.Message}
	case resp.StatusCode == http.StatusForbidden:
		return "", 0, &Error{Code: CodeForbidden, Class: ClassFatal, Message: out.Message}
	case err != nil || out.Token == "":
		return "", 0, fmt.Errorf("%s responded with %s: %s", base, resp.Status, out.Message)
	}
	return out.Token, time.Duration(out.ExpiresIn) * time.Second, nil
}
