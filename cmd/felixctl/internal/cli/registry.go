package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/stall"
)

// ErrNoRegistry means that no schema registry is known to belong to the command's cluster.
var ErrNoRegistry = UsageErrorf("no schema registry is configured for this cluster: pass --schema-registry, or set " +
	"schema_registry in the context that names the brokers")

// Registry is a client of a schema registry. The caller must close it.
type Registry struct {
	*sr.Client
	http      *http.Client
	transport *http.Transport
	timeout   time.Duration
}

// ReplaceRetries makes the result of wrap send the requests of a client from NewRegistry. The argument of wrap makes a
// single attempt, which has the command's timeout.
func (r *Registry) ReplaceRetries(wrap func(http.RoundTripper) http.RoundTripper) {
	r.http.Transport = wrap(stallLimiter{r.transport, r.timeout})
}

// Close closes the client's idle connections.
func (r *Registry) Close() { r.transport.CloseIdleConnections() }

// OpenRegistry returns a client for the registry of the command's cluster, or ErrNoRegistry. It sends no request.
func (a *App) OpenRegistry(cmd *cobra.Command) (*Registry, error) {
	env, flagged, c := parseEnviron(a.Proc.Environ), cmd.Flags().Changed, a.Context
	registry := sourceOf(flagged("schema-registry"), env["FELIX_SCHEMA_REGISTRY_URL"], c["schema_registry"])
	cluster := sourceOf(flagged("brokers") || flagged("controlplane-url"),
		env["FELIX_BROKERS"]+env["FELIX_KAFKA_BROKERS"]+env["FELIX_CONTROLPLANE_URL"],
		c["brokers"]+c["kafka_brokers"]+c["controlplane_url"])
	switch {
	case cluster > registry: // the same ID means another schema in another cluster
		return nil, ErrNoRegistry
	case registry == fromFlag && a.RegistryURL == "":
		return nil, ErrNoRegistry
	case registry > fromContext && a.implicitContext: // see developmentContext
		c = nil
	}
	// kafka_security selects only the TLS settings. The registry honors credentials even if it accepts anonymous clients.
	identity, kafka := &App{Proc: a.Proc, Settings: a.Settings}, &App{Proc: a.Proc, Settings: a.Settings}
	identity.mergeSources(cmd, RegistryServer, c)
	c, err := kafka.kafkaContext(c)
	if err != nil {
		return nil, err
	}
	kafka.mergeSources(cmd, KafkaServer, c)
	conf := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: kafka.ServerName}
	if err := LoadTLSFiles(conf, kafka.CAFile, "ca-file", kafka.ClientCertFile, kafka.ClientKeyFile); err != nil {
		return nil, err
	}
	r, err := a.NewRegistry(cmp.Or(a.RegistryURL, defaultRegistryURL), conf, func(req *http.Request) error {
		return identity.authenticateToRegistry(req, req.URL.Scheme == "https" && len(conf.Certificates) > 0)
	})
	if err == nil && identity.UsesLogin() {
		r.http.Transport = loginRenewer{r.http.Transport, identity}
	}
	return r, err
}

func (a *App) authenticateToRegistry(req *http.Request, hasCertificate bool) error {
	if req.URL.User != nil {
		return nil // net/http sends it
	}
	if !a.HasCredential(auth.AudienceBroker) {
		otherTenant := cmp.Or(a.Tenant, DevelopmentTenant) != DevelopmentTenant
		if !hasCertificate && (otherTenant || a.HasCredential(auth.AudienceControlPlane)) {
			return UsageErrorf("the schema registry would ignore your tenant: pass --user or --token-file")
		}
		return nil
	}
	user, secret, err := a.KafkaLogin()
	if err != nil {
		return err
	}
	if a.User != "" && a.Token == "" && a.TokenFile == "" {
		req.SetBasicAuth(user, secret)
		return nil
	}
	tenant, err := a.ResolveTenant(secret)
	req.Header.Set("Authorization", "Bearer "+secret)
	req.Header.Set("Target-Sr-Cluster", tenant)
	return err
}

// NewRegistry returns a client for comma-separated URLs. Its only credentials come from the arguments.
func (a *App) NewRegistry(list string, conf *tls.Config, authenticate func(*http.Request) error) (*Registry, error) {
	urls, err := parseRegistryURLs(list)
	if err != nil {
		return nil, err
	}
	var addresses []string
	for _, u := range urls {
		addresses = append(addresses, u.String())
	}
	timeout := a.AttemptTimeout(len(urls))
	r := &Registry{timeout: a.Timeout, transport: &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: network.HTTPDialer(timeout),
		TLSClientConfig: conf, TLSHandshakeTimeout: timeout,
	}}
	r.http = &http.Client{
		// Each attempt has its own timeout, because a long compatibility check continues after each 429.
		Transport: busyRetrier{stallLimiter{r.transport, a.Timeout}, a.Infof},
		// Do not follow redirects, which could leak the credential to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	var warn sync.Once
	prepare := sr.PreReq(func(req *http.Request) error {
		err := authenticate(req)
		hasSecret := req.URL.User != nil || req.Header.Get("Authorization") != ""
		if hasSecret && req.URL.Scheme == "http" && !isLoopback(req.URL.Hostname()) {
			warn.Do(func() { a.Warnf("sending the credential to %s in clear text: use https", req.URL.Host) })
		}
		return err
	})
	r.Client, err = sr.NewClient(sr.URLs(addresses...), sr.UserAgent("felixctl"), sr.HTTPClient(r.http), prepare)
	return r, err
}

func parseRegistryURLs(list string) (urls []*url.URL, _ error) {
	for text := range strings.SplitSeq(list, ",") {
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" ||
			strings.Contains(u.Path, "@") || u.RawQuery+u.Fragment != "" {
			// Omit the text, which may contain a secret.
			return nil, UsageErrorf("invalid schema registry URL: expected http(s)://[USER:SECRET@]HOST:PORT, with " +
				"USER and SECRET percent-encoded")
		}
		urls = append(urls, u)
	}
	return urls, nil
}

// RedactURLs returns comma-separated registry URLs without their secrets, or "" if one is invalid.
func RedactURLs(list string) string {
	urls, _ := parseRegistryURLs(list)
	var out []string
	for _, u := range urls {
		out = append(out, u.Redacted())
	}
	return strings.Join(out, ",")
}

// stallLimiter fails a request whose response does not begin, or makes no progress, within timeout.
type stallLimiter struct {
	next    http.RoundTripper
	timeout time.Duration
}

// RoundTrip implements http.RoundTripper.
func (l stallLimiter) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := stall.WithTimeout(req.Context(), l.timeout, context.DeadlineExceeded)
	resp, err := stall.RoundTrip(l.next, req.WithContext(ctx))
	if err != nil {
		cancel()
		return nil, err
	}
	resp.Body = limitedBody{resp.Body, cancel}
	return resp, nil
}

// limitedBody releases the timeout of its request when it is closed.
type limitedBody struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (b limitedBody) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}

// busyRetrier repeats a request that gets the status 429, with exponential backoff.
type busyRetrier struct {
	next  http.RoundTripper
	infof func(format string, args ...any)
}

// RoundTrip implements http.RoundTripper.
func (b busyRetrier) RoundTrip(req *http.Request) (*http.Response, error) {
	for start, delay := time.Now(), 100*time.Millisecond; ; delay *= 2 {
		resp, err := b.next.RoundTrip(req)
		if err != nil || resp.StatusCode != http.StatusTooManyRequests || delay > 4*time.Second {
			return resp, err
		}
		_ = resp.Body.Close()
		if waited := time.Since(start); waited >= 2*time.Second {
			b.infof("the schema registry is still busy after %s", waited.Round(time.Second))
		}
		select {
		case <-req.Context().Done():
			return nil, context.Cause(req.Context())
		case <-time.After(delay):
		}
		if req, err = cloneForRetry(req); err != nil {
			return nil, err
		}
	}
}

// loginRenewer repeats a request once with a new token, if the registry has rejected that of the login.
type loginRenewer struct {
	next http.RoundTripper
	app  *App
}

// RoundTrip implements http.RoundTripper.
func (l loginRenewer) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := l.next.RoundTrip(req)
	// A URL with its own credentials must not receive the login's token.
	if err != nil || resp.StatusCode != http.StatusUnauthorized || req.URL.User != nil {
		return resp, err
	}
	_ = resp.Body.Close()
	token, err := l.app.RenewLogin(req.Context())
	if err != nil {
		return nil, err
	}
	if req, err = cloneForRetry(req); err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+token)
	return l.next.RoundTrip(req)
}

func cloneForRetry(req *http.Request) (_ *http.Request, err error) {
	req = req.Clone(req.Context())
	if req.GetBody != nil {
		req.Body, err = req.GetBody()
	}
	return req, err
}

// RegistryError gives an error of a Registry its exit status and a message for the user. It returns other errors
// unchanged.
func RegistryError(err error) error {
	if known, ok := errors.AsType[*StatusError](err); ok {
		return known
	}
	if e, ok := errors.AsType[*url.Error](err); ok && !errors.Is(err, context.Canceled) {
		// Drop the cause, because ExplainError would attribute a timeout to the brokers.
		return UnreachableErrorf("cannot reach the schema registry: %s", e.Error())
	}
	if errors.Is(err, context.DeadlineExceeded) { // while it read the body
		return UnreachableErrorf("the response of the schema registry has stalled: check the network, or try a longer " +
			"--timeout")
	}
	e, ok := errors.AsType[*sr.ResponseError](err)
	switch {
	case !ok:
		return err
	case e.StatusCode == http.StatusServiceUnavailable:
		return UnreachableErrorf("the schema registry is unavailable: %.200s", e.Error())
	case e.ErrorCode == 0:
		return RejectedErrorf("%s returned status %d, which is not a schema registry's response: %.100q", e.URL,
			e.StatusCode, e.Raw)
	case e.StatusCode == http.StatusNotFound:
		return WithStatus(ExitNotFound, err)
	}
	return WithStatus(ExitRejected, err)
}
