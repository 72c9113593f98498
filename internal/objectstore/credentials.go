package objectstore

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/stall"
	"github.com/felixlog/felix/internal/textfile"
)

const (
	// fetchTimeout limits one refresh, including its fetchAttempts tries with fetchPause between them.
	fetchTimeout  = 10 * time.Second
	fetchAttempts = 3
	fetchPause    = 100 * time.Millisecond
	// connectTimeout limits connecting to a service, after the lookup of its name.
	connectTimeout = 30 * time.Second
	// localTimeout limits a request to the instance metadata service. Outside AWS, its address often drops packets.
	localTimeout = 2 * time.Second
	// minRefreshInterval keeps a busy client from flooding a source that fails or returns expired credentials.
	minRefreshInterval = time.Second
	// recheckInterval is the time until the next refresh if there are no credentials, or they have no expiry time.
	recheckInterval = 10 * time.Second
	// maxDocumentBytes limits a document with credentials or an error.
	maxDocumentBytes = 64 << 10
)

var (
	// errCredentials is matched by every failure to get credentials.
	errCredentials = errors.New("get AWS credentials")
	// errNotConfigured is matched if there are no credentials and no sign that there should be any.
	errNotConfigured = errors.New("no AWS credentials were found")
)

// fetchFunc gets credentials from their source. Its errors contain no secrets.
type fetchFunc func(context.Context) (credentials.Value, error)

// credentialCache holds AWS credentials, and refreshes them in the background after half of their remaining lifetime.
// The other half absorbs an outage of the source. Only a call of get starts a refresh, so an idle cache has no
// goroutine. It is safe for concurrent use.
type credentialCache struct {
	fetch fetchFunc // calls do not overlap
	// refreshes runs refresh. A Store has no Close, so a refresh can outlast its use by up to fetchTimeout.
	refreshes sync.WaitGroup

	mu         sync.Mutex
	value      credentials.Value
	validUntil time.Time     // of value
	refreshAt  time.Time     // no refresh starts earlier
	err        error         // of the last refresh
	rejected   string        // the last session token that a service has rejected
	refreshing chan struct{} // closed when the refresh in flight ends; nil if there is none
}

// newCredentialCache returns the credentials that the AWS_ variables in env select. It accesses no source.
func newCredentialCache(env map[string]string, transport *http.Transport) (*credentialCache, error) {
	key, secret := env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"]
	if key != "" && secret == "" {
		return nil, errors.New("AWS_ACCESS_KEY_ID is set, but AWS_SECRET_ACCESS_KEY is not")
	}
	if key != "" {
		return &credentialCache{value: credentials.Value{
			AccessKeyID: key, SecretAccessKey: secret, SessionToken: env["AWS_SESSION_TOKEN"],
			SignerType: credentials.SignatureV4,
		}}, nil
	}
	// A proxy cannot reach this machine's link-local services, and must not see their plaintext responses.
	direct := transport.Clone()
	direct.Proxy, direct.DisableKeepAlives = nil, true
	chain := &credentialChain{env: env, remote: &http.Client{Transport: transport}, direct: direct}
	return &credentialCache{fetch: chain.fetch}, nil
}

// get returns the credentials, which are anonymous if none are configured. It waits for the source only if it has no
// valid ones.
func (c *credentialCache) get(ctx context.Context) (credentials.Value, error) {
	if c.fetch == nil { // a fixed key
		return c.value, nil
	}
	c.mu.Lock()
	now := time.Now()
	if c.refreshing == nil && !now.Before(c.refreshAt) {
		c.refreshing = make(chan struct{})
		c.refreshes.Go(c.refresh)
	}
	value, valid, refreshing := c.value, now.Before(c.validUntil), c.refreshing
	c.mu.Unlock()
	if valid {
		return value, nil
	}
	if refreshing != nil {
		select {
		case <-refreshing:
		case <-ctx.Done():
			return credentials.Value{}, ctx.Err()
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil && !errors.Is(c.err, errNotConfigured) {
		return credentials.Value{}, c.err
	}
	// These are the source's latest credentials. If they seem expired, the local clock may be wrong.
	return c.value, nil
}

// refresh has its own context, because several requests may wait for it, or none.
func (c *credentialCache) refresh() {
	ctx, cancel := stall.WithTimeout(context.Background(), fetchTimeout, context.DeadlineExceeded)
	defer cancel()
	value, err := c.fetch(ctx)
	for attempt := 1; attempt < fetchAttempts && err != nil && !isTimeout(err); attempt++ {
		if await.Sleep(ctx, fetchPause) != nil {
			break
		}
		value, err = c.fetch(ctx)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.refreshing)
	c.refreshing, c.err = nil, err
	now := time.Now()
	never := now.AddDate(100, 0, 0)
	switch {
	case errors.Is(err, errNotConfigured):
		c.value = credentials.Value{SignerType: credentials.SignatureAnonymous}
		c.validUntil, c.refreshAt = never, now.Add(recheckInterval)
	case err != nil:
		// The cause is not wrapped: callers would mistake a missing token file for a missing object.
		c.err = fmt.Errorf("%w: %s", errCredentials, err.Error())
		c.refreshAt = now.Add(minRefreshInterval)
		if c.value.AccessKeyID == "" {
			c.validUntil = now // a source has been configured since, so anonymous access ends
		}
	case value.SessionToken != "" && value.SessionToken == c.rejected:
		c.value, c.validUntil, c.refreshAt = value, now, now.Add(minRefreshInterval)
	case value.Expiration.IsZero():
		c.value, c.validUntil, c.refreshAt = value, never, now.Add(recheckInterval)
	default:
		c.value, c.validUntil = value, value.Expiration
		c.refreshAt = now.Add(max(value.Expiration.Sub(now)/2, minRefreshInterval))
	}
}

func isTimeout(err error) bool {
	netErr, ok := errors.AsType[net.Error](err)
	return ok && netErr.Timeout()
}

// reject records that a service has rejected a session token. If it is the current one, the next get refreshes it.
func (c *credentialCache) reject(token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if token != "" && token == c.value.SessionToken && token != c.rejected {
		c.rejected, c.validUntil, c.refreshAt = token, time.Time{}, time.Time{}
	}
}

// lastError returns the error of the last refresh. For anonymous credentials, it explains why there are no others.
func (c *credentialCache) lastError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// credentialChain finds credentials in the order of the AWS SDKs. It replaces credentials.Chain, which discards
// errors. The failure of a configured source is an error, because the next source would be another identity.
// See https://docs.aws.amazon.com/sdkref/latest/guide/standardized-credentials.html.
type credentialChain struct {
	env    map[string]string
	remote *http.Client
	direct http.RoundTripper // uses no proxy
	// found is the name of the source that has returned credentials. No other is used after that.
	found string
}

func (c *credentialChain) fetch(ctx context.Context) (value credentials.Value, err error) {
	for _, source := range []struct {
		name  string
		fetch fetchFunc // returns an absentError if the source is not configured
	}{
		{"web identity", c.webIdentity},
		{"profile", c.profile},
		{"container credentials", c.container},
		{"instance metadata", c.instanceMetadata},
	} {
		if c.found != "" && c.found != source.name {
			continue
		}
		value, err = source.fetch(ctx)
		if err == nil && (value.AccessKeyID == "" || value.SecretAccessKey == "") {
			err = errors.New("the response has no access key")
		}
		if err == nil {
			c.found = source.name
			return value, nil
		}
		err = fmt.Errorf("%s: %w", source.name, err)
		if _, absent := errors.AsType[absentError](err); !absent || c.found != "" {
			return credentials.Value{}, err
		}
	}
	return credentials.Value{}, fmt.Errorf("%w (%w)", errNotConfigured, err)
}

// absentError is the error of a source that does not seem to be configured.
type absentError struct{ error }

// Unwrap returns the cause.
func (e absentError) Unwrap() error { return e.error }

// webIdentity exchanges a token at STS, as with IAM roles for service accounts on EKS. It rereads the token's file.
func (c *credentialChain) webIdentity(ctx context.Context) (credentials.Value, error) {
	file := c.env["AWS_WEB_IDENTITY_TOKEN_FILE"]
	if file == "" {
		return credentials.Value{}, absentError{errors.New("AWS_WEB_IDENTITY_TOKEN_FILE is not set")}
	}
	token, err := readToken(file)
	if err != nil {
		return credentials.Value{}, err
	}
	iam := credentials.IAM{Endpoint: c.env["AWS_ENDPOINT_URL_STS"], Region: awsRegion(c.env)}
	iam.EKSIdentity.TokenFile = file
	iam.EKSIdentity.RoleARN = c.env["AWS_ROLE_ARN"]
	iam.EKSIdentity.RoleSessionName = c.env["AWS_ROLE_SESSION_NAME"]
	value, err := iam.RetrieveWithCredContext(&credentials.CredContext{Client: c.remote, Context: ctx})
	if response, ok := errors.AsType[credentials.ErrorResponse](err); ok {
		message := strings.ReplaceAll(response.STSError.Message, token, "[token]")
		return value, fmt.Errorf("STS responded with %s: %s", response.STSError.Code, message)
	} else if err != nil {
		return value, fmt.Errorf("no valid response from STS: %w", withoutURL(err))
	}
	return value, nil
}

// profile reads ~/.aws/credentials and ~/.aws/config, or the files that the process's environment names.
func (c *credentialChain) profile(ctx context.Context) (credentials.Value, error) {
	name := c.env["AWS_PROFILE"]
	files := credentials.FileAWSCredentials{Profile: cmp.Or(name, "default")}
	value, err := files.RetrieveWithCredContext(&credentials.CredContext{Client: c.remote, Context: ctx})
	pathErr, isPathErr := errors.AsType[*fs.PathError](err)
	absent := true
	switch {
	case err == nil && value.AccessKeyID != "":
		return value, nil
	case err == nil:
		err = fmt.Errorf("%q has no access key, SSO role or credential_process", files.Profile)
	case isPathErr:
		// A service often may not read its home directory. Other paths are a credential_process and SSO's cache.
		absent = pathErr.Op == "open" && !strings.HasSuffix(pathErr.Path, ".json")
	case strings.HasSuffix(err.Error(), fmt.Sprintf("section %q does not exist", files.Profile)):
		err = fmt.Errorf("%q does not exist", files.Profile)
	default:
		_, homeErr := os.UserHomeDir()
		absent = homeErr != nil && err.Error() == homeErr.Error()
		// A syntax error quotes the line, which may hold a secret.
		if i := strings.IndexAny(err.Error(), `:"'`); i >= 0 {
			err = errors.New(strings.TrimSpace(err.Error()[:i]))
		}
	}
	if absent && name == "" {
		err = absentError{err}
	}
	return credentials.Value{}, err
}

// container asks the agent of ECS or EKS Pod Identity. It does not use credentials.IAM, which sends a token file to
// any host, and mistakes a token that is passed to it for a file name.
func (c *credentialChain) container(ctx context.Context) (value credentials.Value, err error) {
	endpoint := c.env["AWS_CONTAINER_CREDENTIALS_FULL_URI"]
	if path := c.env["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"]; path != "" {
		endpoint = credentials.DefaultECSRoleEndpoint + path
	}
	if endpoint == "" {
		return value, absentError{errors.New("AWS_CONTAINER_CREDENTIALS_FULL_URI is not set")}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint, nil)
	if err != nil {
		return value, withoutURL(err)
	}
	client := c.remote
	if isContainerAgent(req.URL.Hostname()) {
		client = &http.Client{Transport: c.direct}
	} else if req.URL.Scheme != "https" {
		return value, errors.New("the URI must use https, a loopback address or the address of the ECS or EKS agent")
	}
	token := c.env["AWS_CONTAINER_AUTHORIZATION_TOKEN"]
	if file := c.env["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"]; file != "" {
		if token, err = readToken(file); err != nil {
			return value, err
		}
	}
	if token != "" {
		req.Header.Set("Authorization", token)
	}
	resp, err := client.Do(req)
	if err != nil {
		return value, withoutURL(err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return value, errors.New(resp.Status)
	}
	var body struct {
		AccessKeyID, SecretAccessKey, Token string
		Expiration                          time.Time
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxDocumentBytes)).Decode(&body); err != nil {
		return value, fmt.Errorf("read the response: %w", err)
	}
	return credentials.Value{
		AccessKeyID: body.AccessKeyID, SecretAccessKey: body.SecretAccessKey, SessionToken: body.Token,
		Expiration: body.Expiration, SignerType: credentials.SignatureV4,
	}, nil
}

func isContainerAgent(host string) bool {
	if addr, err := netip.ParseAddr(host); err == nil && addr.IsLoopback() {
		return true
	}
	return slices.Contains([]string{"localhost", "169.254.170.2", "169.254.170.23", "fd00:ec2::23"}, host)
}

// instanceMetadata gets the credentials of an EC2 instance's role.
func (c *credentialChain) instanceMetadata(ctx context.Context) (credentials.Value, error) {
	if strings.EqualFold(c.env["AWS_EC2_METADATA_DISABLED"], "true") {
		return credentials.Value{}, absentError{errors.New("AWS_EC2_METADATA_DISABLED is set")}
	}
	iam := credentials.IAM{Endpoint: strings.TrimRight(c.env["AWS_EC2_METADATA_SERVICE_ENDPOINT"], "/")}
	if iam.Endpoint == "" && strings.EqualFold(c.env["AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE"], "IPv6") {
		iam.Endpoint = "http://[fd00:ec2::254]"
	}
	client := &http.Client{Transport: c.direct, Timeout: localTimeout}
	value, err := iam.RetrieveWithCredContext(&credentials.CredContext{Client: client, Context: ctx})
	if err != nil && iam.Endpoint == "" {
		// This may not be an EC2 instance, or it may have no role.
		return value, absentError{withoutURL(err)}
	}
	return value, withoutURL(err)
}

func readToken(file string) (string, error) {
	data, err := textfile.Read(file)
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(data))
	if token == "" {
		return "", fmt.Errorf("the token file %s is empty", file)
	}
	return token, nil
}

// withoutURL removes the URL from the error of a request. On ECS, its path is the key to the task's credentials.
func withoutURL(err error) error {
	if urlErr, ok := errors.AsType[*url.Error](err); ok {
		return urlErr.Err
	}
	return err
}

func awsRegion(env map[string]string) string {
	return cmp.Or(env["AWS_REGION"], env["AWS_DEFAULT_REGION"])
}

// newAWSTransport returns a transport that trusts the system's CAs and those in AWS_CA_BUNDLE. It keeps 16 idle
// connections per host.
func newAWSTransport(env map[string]string) (*http.Transport, error) {
	transport, err := minio.DefaultTransport(true)
	if err != nil {
		return nil, err
	}
	transport.DialContext = network.HTTPDialer(connectTimeout)
	if env["AWS_CA_BUNDLE"] == "" {
		return transport, nil
	}
	bundle, err := textfile.Read(env["AWS_CA_BUNDLE"])
	if err != nil {
		return nil, opaque(fmt.Errorf("AWS_CA_BUNDLE: %w", err))
	}
	config := transport.TLSClientConfig
	if config.RootCAs == nil {
		if config.RootCAs, err = x509.SystemCertPool(); err != nil {
			config.RootCAs = x509.NewCertPool()
		}
	}
	if !config.RootCAs.AppendCertsFromPEM(bundle) {
		return nil, errors.New("AWS_CA_BUNDLE must name a file with PEM certificates")
	}
	return transport, nil
}
