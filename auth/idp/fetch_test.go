package idp

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
)

func TestCheckIssuerValidatesTheNameAndTheAudiences(t *testing.T) {
	v := NewVerifier(Options{}, time.Now)
	for _, tt := range []struct {
		url       string
		audiences []string
		want      string
	}{
		{"https://idp.example", []string{"felix"}, ""},
		{"idp.example", []string{"felix"}, "must be a URL"},
		{"https://idp.example#devs", []string{"felix"}, "must be a URL"},
		{"https://idp.example/|alice", []string{"felix"}, "must be a URL"},
		{"https://idp.example/\x00", []string{"felix"}, "must be a URL"},
		{"https://idp.example", nil, "audiences"},
		{"https://idp.example", []string{"felix", ""}, "audiences"},
	} {
		issuer := &metadata.Issuer{URL: tt.url, Audiences: tt.audiences, KeysURL: "https://idp.example/keys"}
		expectError(t, tt.url+" for "+strings.Join(tt.audiences, ","), v.CheckIssuer(issuer, false), tt.want)
	}
}

func TestCheckIssuerValidatesEachURLThatItMayFetch(t *testing.T) {
	const public, private = "https://idp.example", "https://10.0.0.1"
	v := NewVerifier(Options{}, time.Now)
	for _, tt := range []struct{ name, issuer, discovery, keys, want string }{
		{"all_public", public, public, public, ""},
		{"issuer", private, "", "", "not a public address"},
		{"issuer_with_another_discovery_url", private, public, "", ""},
		{"issuer_with_another_keys_url", private, "", public, ""},
		{"discovery", public, private, "", "not a public address"},
		{"discovery_beside_keys", public, private, public, "not a public address"},
		{"keys", public, "", private, "not a public address"},
		{"keys_beside_discovery", public, public, private, "not a public address"},
	} {
		issuer := &metadata.Issuer{URL: tt.issuer, DiscoveryURL: tt.discovery, KeysURL: tt.keys, Audiences: []string{"a"}}
		expectError(t, tt.name, v.CheckIssuer(issuer, false), tt.want)
	}
}

func TestProviderNeedsHTTPSAndAPublicAddress(t *testing.T) {
	const operator, tenantAdmin = true, false
	for _, tt := range []struct {
		url  string
		by   bool
		opts Options
		want string
	}{
		{"https://8.8.8.8", tenantAdmin, Options{}, ""},
		{"https:///keys", tenantAdmin, Options{}, "must be absolute"},
		{"https://user:secret@idp.example", tenantAdmin, Options{}, "must not contain credentials"},
		{"http://idp.example", operator, Options{}, "must use https"},
		{"http://idp.example", operator, Options{AllowPrivate: true}, "must use https"},
		{"http://idp.example", tenantAdmin, Options{AllowHTTP: true}, ""},
		{"ftp://idp.example", tenantAdmin, Options{AllowHTTP: true}, "must use https"},
		{"https://10.0.0.1", operator, Options{}, "not a public address"},
		{"https://10.0.0.1", tenantAdmin, Options{AllowPrivate: true}, ""},
		{"https://10.0.0.1", tenantAdmin, Options{AllowHTTP: true}, ""},
		{"https://0.0.0.0", tenantAdmin, Options{}, "not a public address"},
		{"https://[fd00::1]", tenantAdmin, Options{}, "not a public address"},
		{"https://100.100.100.200", tenantAdmin, Options{}, "not a public address"},
		{"https://[::ffff:100.100.100.200]", tenantAdmin, Options{}, "not a public address"},
		{"https://[64:ff9b::10.0.0.1%25eth0]", tenantAdmin, Options{}, "not a public address"},
		{"http://127.0.0.1", operator, Options{}, ""},
		{"http://127.0.0.1", tenantAdmin, Options{}, "must be added by an operator"},
		{"http://localhost", operator, Options{}, ""},
		{"https://localhost", tenantAdmin, Options{}, "must be added by an operator"},
	} {
		err := NewVerifier(tt.opts, time.Now).CheckIssuer(&metadata.Issuer{URL: tt.url, Audiences: []string{"a"}}, tt.by)
		expectError(t, fmt.Sprintf("%s with %+v, by an operator: %t", tt.url, tt.opts, tt.by), err, tt.want)
	}
}

func TestKeysAreNotFetchedFromAnInvalidURL(t *testing.T) {
	s := newKeyServer(t)
	for url, want := range map[string]string{
		s.url: "", "http://idp.example": "must use https", "https://[": "must be absolute",
	} {
		s.issuer.KeysURL = url
		expectError(t, url, s.verifySignedBy(t, s.key), want)
	}
}

// Clients retry after ErrUnreachable, and give up after other errors.
func TestOnlyATemporaryStatusMeansUnreachable(t *testing.T) {
	for status, temporary := range map[int]bool{
		http.StatusInternalServerError: true, http.StatusServiceUnavailable: true, http.StatusTooManyRequests: true,
		http.StatusNotFound: false, http.StatusFound: false,
	} {
		s := newKeyServer(t)
		s.status.Store(int64(status))
		err := s.verifySignedBy(t, s.key)
		expectError(t, http.StatusText(status), err, fmt.Sprint("status ", status))
		if errors.Is(err, ErrUnreachable) != temporary {
			t.Errorf("status %d: got %v, want ErrUnreachable: %t", status, err, temporary)
		}
		if got := s.requests.Load(); got != 1 {
			t.Errorf("status %d: got %d requests, want no retry and no redirect", status, got)
		}
	}
}

func TestDocumentHasALimitedSize(t *testing.T) {
	for padding, want := range map[int]string{maxDocumentBytes / 2: "", maxDocumentBytes: "unexpected end of JSON"} {
		s := newKeyServer(t)
		s.publish(publicJWK(s.key), strings.Repeat("x", padding))
		expectError(t, fmt.Sprint(padding, " bytes"), s.verifySignedBy(t, s.key), want)
	}
}

// Through a proxy, the client cannot check the provider's address.
func TestProxyIsUsedOnlyIfPrivateAddressesAreAllowed(t *testing.T) {
	for _, opts := range []Options{{}, {allowLoopback: true}, {AllowPrivate: true}} {
		if got := opts.newClient().Transport.(*http.Transport).Proxy != nil; got != opts.AllowPrivate {
			t.Errorf("%+v: uses a proxy: %t", opts, got)
		}
	}
}

// A host name can resolve to an address that checkURL would have rejected.
func TestClientDoesNotConnectToPrivateAddresses(t *testing.T) {
	_, err := Options{}.newClient().Transport.(*http.Transport).DialContext(t.Context(), "tcp", "169.254.169.254:443")
	if err == nil || !strings.Contains(err.Error(), "not a public address") {
		t.Errorf("got %v", err)
	}
	if err := (Options{AllowPrivate: true}).checkURL("https://10.0.0.1"); err != nil {
		t.Error(err)
	}
}

func TestPrivateAddressesCannotBeReachedThroughNAT64(t *testing.T) {
	for host, want := range map[string]bool{
		"64:ff9b::169.254.169.254": false, "64:ff9b::127.0.0.1": false, "64:ff9b:1::10.0.0.1": false,
		"64:ff9b::8.8.8.8": true,
	} {
		if err := (Options{}).checkURL("https://[" + host + "]"); (err == nil) != want {
			t.Errorf("%s: got %v", host, err)
		}
	}
}

func TestOnlyAnIssuerWithALoopbackURLReachesThisHost(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("{}"))
	}))
	defer server.Close()
	v := NewVerifier(Options{}, time.Now)
	for issuer, want := range map[string]bool{"https://idp.example": false, server.URL: true} {
		opts := v.optionsFor(&metadata.Issuer{URL: issuer})
		if err := opts.get(t.Context(), server.URL, new(any)); (err == nil) != want {
			t.Errorf("%s, through its discovery document: got %v", issuer, err)
		}
		transport := opts.newClient().Transport.(*http.Transport)
		conn, err := transport.DialContext(t.Context(), "tcp", server.Listener.Addr().String())
		if (err == nil) != want {
			t.Errorf("%s, through DNS: got %v", issuer, err)
		}
		if err == nil {
			_ = conn.Close()
		}
	}
}

func TestErrorNamesTheSettingThatAllowsAProxy(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://proxy.invalid:3128")
	t.Setenv("NO_PROXY", "other.invalid")
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // fails the request without a DNS query
	err := Options{}.get(ctx, "https://login.example.com/keys", nil)
	if err == nil || !strings.Contains(err.Error(), "proxy in the environment is used only with FELIX_") {
		t.Errorf("got %v", err)
	}
}
