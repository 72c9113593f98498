package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/devmode"
)

// nativeAuthenticate dials the native listener with plain QUIC, sends one auth message and returns the response.
func nativeAuthenticate(t *testing.T, n *Node, caFile, tenant, token string) wire.Message {
	t.Helper()
	text, err := os.ReadFile(caFile)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(text)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	conn, err := quic.DialAddr(ctx, n.Addrs().Native,
		&tls.Config{RootCAs: roots, ServerName: "localhost", NextProtos: []string{"felix/1"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.CloseWithError(0, "") }()
	stream, err := conn.OpenStreamSync(ctx)
	if err != nil {
		t.Fatal(err)
	}
	a := &wire.Auth{TenantID: tenant, Token: token, ClientFlags: wire.Some(wire.KnownFlags)}
	a.SetFeatures(wire.FeatureErrorCodes)
	if _, err := stream.Write(wire.AppendMessage(nil, a)); err != nil {
		t.Fatal(err)
	}
	_ = stream.SetReadDeadline(time.Now().Add(testTimeout))
	_, payload, err := wire.ReadFrame(stream, nil, wire.DefaultMaxFrameBytes)
	if err != nil {
		t.Fatal(err)
	}
	m, err := wire.ParseReply(payload)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// corruptSignature changes one character of a token's signature, keeping it valid base64.
func corruptSignature(token string) string {
	at, c := len(token)-2, byte('A')
	if token[at] == c {
		c = 'B'
	}
	return token[:at] + string(c) + token[at+1:]
}

// The native listener accepts valid tokens and rejects invalid ones without echoing them.
func TestNativeAuthentication(t *testing.T) {
	dir := t.TempDir()
	n := startTestNode(t, dir)
	files := devmode.Files{Dir: filepath.Join(dir, "dev")}
	ca := certs.CAFile(files.Dir)
	seed, err := files.ReadSeed()
	if err != nil {
		t.Fatal(err)
	}
	signer, err := auth.NewSigner("another-name", seed) // the key ID is only a hint
	if err != nil {
		t.Fatal(err)
	}
	other := createTenant(t, n, "other", 2)
	token := readToken(t, files.Token())
	now := time.Now()
	all := "tenant.manage:tenant:default"
	tests := []struct {
		name, tenant, token string
		ok                  bool
	}{
		{"development_token", "default", token, true},
		{"unknown_kid", "default", mintToken(t, signer, auth.Claims{Tenant: "default"}, all), true},
		{"expired_within_leeway", "default", mintToken(t, signer,
			auth.Claims{Tenant: "default", Issued: now.Add(-time.Hour), Expires: now.Add(-50 * time.Second)}), true},
		{"name", "%2e%2e", token, false},
		{"slash", "default/x", token, false},
		{"unknown_tenant", "nobody", token, false},
		{"signature", "default", corruptSignature(token), false},
		{"expired_beyond_leeway", "default", mintToken(t, signer,
			auth.Claims{Tenant: "default", Issued: now.Add(-time.Hour), Expires: now.Add(-61 * time.Second)}), false},
		{"iat", "default", mintToken(t, signer, auth.Claims{Tenant: "default", Issued: now.Add(2 * time.Minute)}), false},
		{"audience", "default", readToken(t, files.APIToken()), false},
		{"other_tenant", "other", token, false},
		{"key_of_another_tenant", "default", mintToken(t, other, auth.Claims{Tenant: "default"}, all), false},
		{"no_token", "default", "secret", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			m := nativeAuthenticate(t, n, ca, tt.tenant, tt.token)
			if _, ok := m.(*wire.AuthOK); ok != tt.ok {
				t.Fatalf("got %T, want success: %v", m, tt.ok)
			}
			if e, failed := m.(*wire.Error); failed && strings.Contains(e.Message, tt.token) {
				t.Error("the response contains the token")
			}
		})
	}
}
