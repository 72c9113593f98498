package connector

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
	"golang.org/x/sync/semaphore"

	"github.com/felixlog/felix/internal/pace"
	"github.com/felixlog/felix/metadata/mirrorsource"
)

const (
	// tokenTimeout is below Timeout, so that a silent provider is not blamed on the broker.
	tokenTimeout = 4 * time.Second
	// minTokenInterval keeps connections that fail from flooding the provider.
	minTokenInterval = time.Second
	// assumedTokenLifetime applies if the provider does not state one.
	assumedTokenLifetime = time.Minute
)

// extensionSyntax is that of RFC 7628, section 3.1, without control characters.
var extensionSyntax = regexp.MustCompile(`^([A-Za-z]+)=([ -~]+)$`)

// oauthLogin implements OAUTHBEARER (RFC 7628) with the client credentials grant (RFC 6749, section 4.4). It renews the
// token after half of its lifetime. The other half absorbs an outage of the provider.
type oauthLogin struct {
	config     clientcredentials.Config
	client     *http.Client
	clock      *pace.Clock
	extensions map[string]string

	renewing *semaphore.Weighted // held during a request for a token
	state    atomic.Pointer[tokenState]
}

// tokenState is the result of the requests for a token so far. It is immutable.
type tokenState struct {
	token      string
	validUntil time.Time
	requested  time.Time // the last time
	renewAt    time.Time
	err        error // of the last request
}

func newOAuthLogin(s *mirrorsource.Source, opts Options) (login, error) {
	u, err := url.Parse(s.TokenURL)
	switch {
	case s.User == "" || s.Password == "" || s.TokenURL == "":
		return nil, errors.New("OAUTHBEARER requires a token URL, the client ID as the user, and the client secret")
	case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || strings.ContainsAny(s.TokenURL, "@?#"):
		// The text is omitted, because it may contain a secret.
		return nil, errors.New("the token URL must be http(s)://HOST/PATH, without a user, password or query")
	}
	conf, err := HTTPSConfig(*s)
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, protocol, addr string) (net.Conn, error) {
		return opts.Clock.Dial(ctx, opts.Dialer, protocol, addr, tokenTimeout)
	}
	l := &oauthLogin{
		config: clientcredentials.Config{
			ClientID: s.User, ClientSecret: s.Password, TokenURL: s.TokenURL, Scopes: strings.Fields(s.Scope),
		},
		client: &http.Client{
			Transport: &http.Transport{
				DialContext: dial, Proxy: http.ProxyFromEnvironment, TLSClientConfig: conf,
				DisableKeepAlives: true,
			},
			// A redirect could pass the secret to another server.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
		clock: opts.Clock, extensions: map[string]string{}, renewing: semaphore.NewWeighted(1),
	}
	for _, extension := range s.Extensions {
		parts := extensionSyntax.FindStringSubmatch(extension)
		if parts == nil || parts[1] == "auth" {
			return nil, errors.New("an extension must be NAME=VALUE, with a name of letters other than auth")
		}
		l.extensions[parts[1]] = parts[2]
	}
	l.state.Store(&tokenState{})
	return l, nil
}

func (*oauthLogin) Name() string { return mirrorsource.OAuthBearer }

func (l *oauthLogin) Authenticate(ctx context.Context, addr string) (sasl.Session, []byte, error) {
	token, err := l.token(ctx)
	if err != nil {
		return nil, nil, err
	}
	session, message, err := oauth.Auth{Token: token, Extensions: l.extensions}.AsMechanism().Authenticate(ctx, addr)
	return opaqueSession{session}, message, err
}

// opaqueSession hides the broker's error, which could repeat the token.
type opaqueSession struct{ sasl.Session }

func (s opaqueSession) Challenge(response []byte) (done bool, next []byte, err error) {
	if done, next, err = s.Session.Challenge(response); err != nil {
		err = credentialError("the source rejected the token: check its issuer, audience and scope")
	}
	return done, next, err
}

func (l *oauthLogin) rejected() string {
	old := l.state.Load()
	next := *old
	next.renewAt = old.requested.Add(minTokenInterval)
	l.state.CompareAndSwap(old, &next) // fails only if the token has just been replaced
	return fmt.Sprintf("the token of client %.100q: check the scope, the extensions, and that the source trusts the "+
		"token's issuer and audience", l.config.ClientID)
}

// token returns a valid token, and renews it if that is due.
func (l *oauthLogin) token(ctx context.Context) (string, error) {
	if !l.renewing.TryAcquire(1) {
		if s := l.state.Load(); time.Now().Before(s.validUntil) {
			return s.token, nil
		}
		if err := l.renewing.Acquire(ctx, 1); err != nil {
			return "", err
		}
	}
	defer l.renewing.Release(1)
	s := l.state.Load()
	if !time.Now().Before(s.renewAt) {
		if s = l.request(ctx, *s); ctx.Err() != nil {
			return "", ctx.Err() // this says nothing about the provider, so other connections must not see it
		}
		l.state.Store(s)
	}
	if s.err != nil && !time.Now().Before(s.validUntil) {
		return "", s.err
	}
	return s.token, nil
}

// request asks the provider for a token, and returns the state that follows s.
func (l *oauthLogin) request(ctx context.Context, s tokenState) *tokenState {
	timeout := tokenTimeout
	if time.Now().Before(s.validUntil) {
		timeout /= 2 // leaves time to connect with the old token
	}
	ctx, cancel := l.clock.WithTimeout(context.WithValue(ctx, oauth2.HTTPClient, l.client), timeout)
	defer cancel()
	token, err := l.config.Token(ctx)
	now := time.Now()
	if err != nil {
		s.err, s.requested, s.renewAt = credentialError(l.describe(err)), now, now.Add(minTokenInterval)
		return &s
	}
	lifetime := assumedTokenLifetime
	if !token.Expiry.IsZero() {
		lifetime = token.Expiry.Sub(now)
	}
	return &tokenState{
		token: token.AccessToken, validUntil: now.Add(lifetime), requested: now,
		renewAt: now.Add(max(lifetime/2, minTokenInterval)),
	}
}

// describe names the setting that has caused a request to fail. It repeats no text of the response, which could hold a
// secret, or come from a service that the caller may not read.
func (l *oauthLogin) describe(err error) string {
	endpoint := "the token URL " + l.config.TokenURL
	if transport, ok := errors.AsType[*url.Error](err); ok {
		// Other errors of the transport may quote what the server has sent.
		return cmp.Or(describeKnown(endpoint, transport.Err),
			endpoint+" closed the connection, or is not an HTTP server: check the URL")
	}
	response, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok {
		return endpoint + " did not return an access token: check the URL"
	}
	code, status := response.ErrorCode, response.Response.StatusCode
	switch {
	case code == "invalid_scope":
		return endpoint + " rejected the scope: check it"
	case code == "unsupported_grant_type":
		return endpoint + " does not offer the client_credentials grant: check the URL and the client's settings there"
	case status == http.StatusUnauthorized || slices.Contains(clientErrors, code):
		return fmt.Sprintf("%s rejected the client ID or client secret: check them, and that client %.100q may use the "+
			"client_credentials grant", endpoint, l.config.ClientID)
	}
	return fmt.Sprintf("%s responded with HTTP status %d: check the URL and the provider", endpoint, status)
}

// clientErrors are the codes with which providers reject a client's credentials (RFC 6749, section 5.2).
var clientErrors = []string{"invalid_client", "unauthorized_client", "invalid_grant", "access_denied"}
