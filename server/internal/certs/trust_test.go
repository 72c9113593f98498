package certs

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/server/internal/config"
)

// connect reports whether the server accepts the client, and whether the session was resumed.
func connect(t *testing.T, server, client *tls.Config) (accepted, resumed bool) {
	t.Helper()
	// net.Pipe has no buffer, and both sides write at the end of a handshake.
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = ln.Close() }()
	a, err := new(net.Dialer).DialContext(t.Context(), "tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	b, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		conn := tls.Client(a, client)
		if conn.HandshakeContext(t.Context()) == nil {
			_, _ = io.Copy(io.Discard, conn) // receives the session ticket
		}
		_ = a.Close()
	}()
	conn := tls.Server(b, server)
	accepted = conn.HandshakeContext(t.Context()) == nil
	_ = b.Close()
	<-done
	return accepted, conn.ConnectionState().DidResume
}

func TestClientCAReloads(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	first, second := testcert.NewCA(), testcert.NewCA()
	certFile, keyFile, err := first.Server().WriteFiles(dir, "server")
	caFile := filepath.Join(dir, "ca.pem")
	write := func(text []byte) {
		t.Helper()
		if err := os.WriteFile(caFile, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	write(first.CertPEM)
	c := &config.Config{TLS: config.TLSConfig{CertFile: certFile, KeyFile: keyFile, ClientCAFile: caFile}}
	s := NewStore(c, nil, zap.NewNop(), func() time.Time { return now })
	server, err := s.Clients()
	if err != nil {
		t.Fatal(err)
	}
	clientOf := func(ca *testcert.Cert) *tls.Config {
		cert := ca.Issue(x509.Certificate{}).TLS
		return &tls.Config{
			RootCAs: first.Pool(), ServerName: "localhost", ClientSessionCache: tls.NewLRUClientSessionCache(1),
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil },
		}
	}
	old, next := clientOf(first), clientOf(second)
	connect(t, server, old)
	if accepted, resumed := connect(t, server, old); !accepted || !resumed {
		t.Fatalf("at the start: accepted %t, resumed %t", accepted, resumed)
	}
	want := func(when string, wantOld bool) {
		t.Helper()
		gotOld, _ := connect(t, server, old)
		if gotNext, _ := connect(t, server, next); gotOld != wantOld || gotNext == wantOld {
			t.Errorf("%s: the first CA is accepted: %t, the second: %t", when, gotOld, gotNext)
		}
	}

	write([]byte("no certificate"))
	s.Reload()
	want("with an invalid file", true)
	if got := metricValue(t, s.failures); got != 1 {
		t.Errorf("got %v failures", got)
	}
	write(second.CertPEM)
	now = now.Add(reloadInterval)
	want("after the file has changed", false)
	write(first.CertPEM)
	s.Reload()
	want("after a reload", true)
}
