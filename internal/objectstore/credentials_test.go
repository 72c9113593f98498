package objectstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// fakeSource issues the credentials key-1, key-2 and so on, each for an hour.
type fakeSource struct {
	calls, issued atomic.Int32
	down, hung    atomic.Bool
}

func (s *fakeSource) fetch(ctx context.Context) (credentials.Value, error) {
	s.calls.Add(1)
	if s.hung.Load() {
		<-ctx.Done()
		return credentials.Value{}, ctx.Err()
	}
	if s.down.Load() {
		return credentials.Value{}, errors.New("source is down")
	}
	key := fmt.Sprint("key-", s.issued.Add(1))
	return credentials.Value{
		AccessKeyID: key, SecretAccessKey: "SECRET", SessionToken: key, Expiration: time.Now().Add(time.Hour),
		SignerType: credentials.SignatureV4,
	}, nil
}

func expectKey(t *testing.T, fetch fetchFunc, want string) {
	t.Helper()
	if got, err := fetch(t.Context()); err != nil || got.AccessKeyID != want {
		t.Fatalf("got key %q and error %v, want key %q", got.AccessKeyID, err, want)
	}
}

// expectCause requires an error that contains want and no secret, and that makes no claim about an object.
func expectCause(t *testing.T, err error, want string) {
	t.Helper()
	if text := fmt.Sprint(err); !strings.Contains(text, want) || strings.Contains(text, "SECRET") {
		t.Fatalf("got error %v, want %q and no secret", err, want)
	}
	if errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("%v matches fs.ErrNotExist", err)
	}
}

func TestValidCredentialsOutlastOutageOfSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var source fakeSource
		c := &credentialCache{fetch: source.fetch}
		expectKey(t, c.get, "key-1")
		source.hung.Store(true)
		time.Sleep(40 * time.Minute)
		start := time.Now()
		if expectKey(t, c.get, "key-1"); time.Since(start) != 0 {
			t.Error("get waited for the source")
		}
		time.Sleep(time.Minute)
		source.hung.Store(false)
		source.down.Store(true)
		expectKey(t, c.get, "key-1")

		time.Sleep(20 * time.Minute)
		_, err := c.get(t.Context())
		expectCause(t, err, "source is down")
		calls := source.calls.Load()
		if _, err = c.get(t.Context()); err == nil || source.calls.Load() != calls {
			t.Errorf("the source was called again at once; error %v", err)
		}
		source.down.Store(false)
		time.Sleep(minRefreshInterval)
		expectKey(t, c.get, "key-2")
	})
}

func TestCredentialsAreRefreshedBeforeTheyExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &credentialCache{fetch: new(fakeSource).fetch}
		for _, want := range []string{"key-1", "key-1", "key-1", "key-2"} {
			expectKey(t, c.get, want)
			time.Sleep(16 * time.Minute)
		}
	})
}

func TestFirstFetchSurvivesBriefFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var source fakeSource
		source.down.Store(true)
		time.AfterFunc(fetchPause/2, func() { source.down.Store(false) })
		expectKey(t, (&credentialCache{fetch: source.fetch}).get, "key-1")
	})
}

func TestSourceThatRepeatsRejectedTokenIsNotFlooded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var source fakeSource
		c := &credentialCache{fetch: source.fetch}
		for range 10 {
			source.issued.Store(0)
			expectKey(t, c.get, "key-1")
			c.reject("key-1")
		}
		if n := source.calls.Load(); n != 2 {
			t.Errorf("the source was called %d times", n)
		}
		source.issued.Store(1)
		time.Sleep(minRefreshInterval)
		expectKey(t, c.get, "key-2")
	})
}

// handlerTransport serves requests in memory.
type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	resp := w.Result()
	resp.Request = r
	return resp, nil
}

// newTestChain returns a chain whose requests all go to handler, and that has an empty home directory.
func newTestChain(t *testing.T, handler http.HandlerFunc, environ ...string) *credentialChain {
	for _, pair := range os.Environ() { // the providers of minio-go also read the process's environment
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("HOME", t.TempDir())
	t.Setenv("USERPROFILE", os.Getenv("HOME"))
	transport := handlerTransport(handler)
	return &credentialChain{env: parseEnviron(environ), remote: &http.Client{Transport: transport}, direct: transport}
}

func writeTempFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const stsNamespace = `xmlns="https://sts.amazonaws.com/doc/2011-06-15/"`

// echoSource imitates every source. The access key that it returns is the request's host and token.
func echoSource(w http.ResponseWriter, r *http.Request) {
	token := r.FormValue("WebIdentityToken") + r.Header.Get("Authorization") + r.Header.Get("X-Aws-Ec2-Metadata-Token")
	key := r.Host + " " + token
	switch {
	case r.Method == http.MethodPost:
		_, _ = fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse %s><AssumeRoleWithWebIdentityResult><Credentials>
			<AccessKeyId>%s %s</AccessKeyId><SecretAccessKey>SECRET</SecretAccessKey></Credentials>
			</AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`,
			stsNamespace, key, r.FormValue("RoleArn"))
	case r.URL.Path == credentials.TokenPath, r.URL.Path == credentials.DefaultIAMSecurityCredsPath:
		_, _ = io.WriteString(w, "v2")
	default:
		_, _ = fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": "SECRET"}`, key)
	}
}

func TestStandardVariablesSelectSource(t *testing.T) {
	file := writeTempFile(t, "from-file")
	const (
		identity = "AWS_ROLE_ARN=role AWS_WEB_IDENTITY_TOKEN_FILE=FILE "
		fullURI  = "AWS_CONTAINER_CREDENTIALS_FULL_URI="
	)
	for _, c := range [][2]string{
		{"", "169.254.169.254 v2"},
		{"AWS_EC2_METADATA_SERVICE_ENDPOINT=http://imds/", "imds v2"},
		{"AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE=IPv6", "[fd00:ec2::254] v2"},
		{identity + "AWS_DEFAULT_REGION=eu-west-1", "sts.eu-west-1.amazonaws.com from-file role"},
		{identity + "AWS_DEFAULT_REGION=eu-west-1 AWS_REGION=us-east-2", "sts.us-east-2.amazonaws.com from-file role"},
		{identity + "AWS_ENDPOINT_URL_STS=https://sts " + fullURI + "http://localhost", "sts from-file role"},
		{"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/v2/id", "169.254.170.2 "},
		{fullURI + "http://169.254.170.23/v1 AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=FILE", "169.254.170.23 from-file"},
		{fullURI + "https://agent/v1 AWS_CONTAINER_AUTHORIZATION_TOKEN=literal", "agent literal"},
	} {
		environ := strings.Fields(c[0])
		for i := range environ {
			environ[i] = strings.Replace(environ[i], "=FILE", "="+file, 1)
		}
		expectKey(t, newTestChain(t, echoSource, environ...).fetch, c[1])
	}
}

func TestFailureOfConfiguredSourceNamesCauseWithoutSecrets(t *testing.T) {
	identity := "AWS_WEB_IDENTITY_TOKEN_FILE=" + writeTempFile(t, "SECRET\n")
	for _, c := range []struct{ variable, profile, want string }{
		{identity, "", "web identity: STS responded with InvalidIdentityToken: bad [token]"},
		{identity + ".missing", "", "web identity: open "},
		{"AWS_EC2_METADATA_SERVICE_ENDPOINT=http://imds", "", "instance metadata: 403 Forbidden"},
		{"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/SECRET", "", "container credentials: 403 Forbidden"},
		{"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/SECRET%", "", "container credentials: invalid URL"},
		{"AWS_CONTAINER_CREDENTIALS_FULL_URI=http://example.com/SECRET", "", "must use https"},
		{"AWS_PROFILE=other", "[default]", `profile: "other" does not exist`},
		{"AWS_PROFILE=other", "[other]\nrole_arn = role", `profile: "other" has no access key`},
		{"", "[default]\naws_secret_access_key SECRET", "profile: key-value delimiter not found"},
	} {
		t.Run(c.want, func(t *testing.T) {
			chain := newTestChain(t, func(w http.ResponseWriter, r *http.Request) {
				w.WriteHeader(http.StatusForbidden)
				_, _ = fmt.Fprintf(w, "<ErrorResponse %s><Error><Code>InvalidIdentityToken</Code>"+
					"<Message>bad %s</Message></Error></ErrorResponse>", stsNamespace, r.FormValue("WebIdentityToken"))
			}, c.variable)
			t.Setenv("AWS_SHARED_CREDENTIALS_FILE", writeTempFile(t, c.profile))
			synctest.Test(t, func(t *testing.T) {
				_, err := (&credentialCache{fetch: chain.fetch}).get(t.Context())
				expectCause(t, err, c.want)
				if got := Reason(err); got != "the node has no credentials for it" {
					t.Errorf("Reason = %q", got)
				}
			})
		})
	}
}

func TestDefaultProfileIsUsedOnlyIfItHasCredentials(t *testing.T) {
	for profile, want := range map[string]string{
		"[default]\naws_access_key_id = key\naws_secret_access_key = SECRET": "key",
		"[default]\nregion = eu-west-1":                                      "169.254.169.254 v2",
		"[other]":                                                            "169.254.169.254 v2",
	} {
		chain := newTestChain(t, echoSource)
		t.Setenv("AWS_SHARED_CREDENTIALS_FILE", writeTempFile(t, profile))
		expectKey(t, chain.fetch, want)
	}
	chain := newTestChain(t, echoSource)
	t.Setenv("HOME", "")
	expectKey(t, chain.fetch, "169.254.169.254 v2")
}

func TestAccessIsAnonymousOnlyUntilInstanceHasHadRole(t *testing.T) {
	var hasRole atomic.Bool
	chain := newTestChain(t, func(w http.ResponseWriter, r *http.Request) {
		if hasRole.Load() {
			echoSource(w, r)
		} else {
			http.NotFound(w, r)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		c := &credentialCache{fetch: chain.fetch}
		expectKey(t, c.get, "")
		hasRole.Store(true)
		time.Sleep(recheckInterval)
		expectKey(t, c.get, "") // starts the refresh
		c.refreshes.Wait()
		expectKey(t, c.get, "169.254.169.254 v2")
	})
	hasRole.Store(false)
	if _, err := chain.fetch(t.Context()); err == nil || errors.Is(err, errNotConfigured) {
		t.Errorf("got error %v, want a failure of the source", err)
	}
}

func TestCredentialsOfMachineBypassProxy(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(echoSource))
	defer server.Close()
	transport := &http.Transport{Proxy: func(*http.Request) (*url.URL, error) { return nil, errors.New("proxied") }}
	for name, token := range map[string]string{
		"AWS_EC2_METADATA_SERVICE_ENDPOINT": "v2", "AWS_CONTAINER_CREDENTIALS_FULL_URI": "",
	} {
		c, err := newCredentialCache(newTestChain(t, nil, name+"="+server.URL).env, transport)
		if err != nil {
			t.Fatal(err)
		}
		expectKey(t, c.get, server.Listener.Addr().String()+" "+token)
	}
}
