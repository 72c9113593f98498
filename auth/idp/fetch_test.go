package idp

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
)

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
