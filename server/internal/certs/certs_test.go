package certs

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/internal/config"
)

// verifyServer verifies conf's certificate for host against the CA in caFile.
func verifyServer(t *testing.T, conf *tls.Config, caFile, host string, now time.Time) error {
	t.Helper()
	text, err := os.ReadFile(caFile)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		t.Fatal("no certificate in the CA file")
	}
	_, err = conf.Certificates[0].Leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: roots, CurrentTime: now})
	return err
}

func TestGeneratedCertificate(t *testing.T) {
	c := &config.Config{DataDir: t.TempDir()}
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	hosts := Hosts("felix.example:9092")
	first, err := ServerConfig(c, hosts, now)
	if err != nil {
		t.Fatal(err)
	}
	ca := filepath.Join(c.DataDir, "dev", "ca.pem")
	for _, host := range []string{"localhost", "127.0.0.1", "::1", "felix.example"} {
		if err := verifyServer(t, first, ca, host, now); err != nil {
			t.Errorf("%s: %v", host, err)
		}
	}
	if err := verifyServer(t, first, ca, "elsewhere.example", now); err == nil {
		t.Error("the certificate is valid for an unrelated host")
	}

	if leaf := first.Certificates[0].Leaf; leaf.IsCA || !leaf.BasicConstraintsValid {
		t.Error("the server certificate is a CA")
	}

	// Each startup issues a new certificate from the same CA.
	given, err := os.ReadFile(ca)
	if err != nil {
		t.Fatal(err)
	}
	later := now.Add(8 * 365 * 24 * time.Hour)
	again, err := ServerConfig(c, Hosts("other.example:9092"), later)
	if err != nil {
		t.Fatal(err)
	}
	if again.Certificates[0].Leaf.Equal(first.Certificates[0].Leaf) {
		t.Error("the previous certificate was reused")
	}
	if err := verifyServer(t, again, ca, "other.example", later); err != nil {
		t.Errorf("the new advertised host: %v", err)
	}
	if err := verifyServer(t, again, ca, "felix.example", later); err == nil {
		t.Error("the certificate is still valid for the previous advertised host")
	}
	if kept, err := os.ReadFile(ca); err != nil || string(kept) != string(given) {
		t.Errorf("the CA changed, %v", err)
	}

	for _, name := range []string{"server.key", "ca.key", "ca.pem", "server.pem"} {
		info, err := os.Stat(filepath.Join(c.DataDir, "dev", name))
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("got %v, %v for %s, want mode 0600", info.Mode(), err, name)
		}
	}
}

func TestCertificateExport(t *testing.T) {
	dir := t.TempDir()
	c := &config.Config{DataDir: dir, TLS: config.TLSConfig{ExportFile: filepath.Join(dir, "given.pem")}}
	now := time.Now()
	conf, err := ServerConfig(c, Hosts(), now)
	if err != nil {
		t.Fatal(err)
	}
	if err := verifyServer(t, conf, c.TLS.ExportFile, "localhost", now); err != nil {
		t.Errorf("verify with the exported CA: %v", err)
	}
	if info, err := os.Stat(c.TLS.ExportFile); err != nil || info.Mode().Perm() != 0o644 {
		t.Errorf("exported CA: got %v, %v, want mode 0644", info.Mode(), err)
	}
	c.TLS.ExportFile = filepath.Join(dir, "none", "given.pem")
	if _, err := ServerConfig(c, Hosts(), now); err == nil || !strings.Contains(err.Error(), "tls.cert_export") {
		t.Errorf("got %v, want a tls.cert_export error", err)
	}
}

func TestConfiguredCertificate(t *testing.T) {
	dir := t.TempDir()
	now := time.Now()
	authority, err := OpenAuthority(filepath.Join(t.TempDir(), "ca"), "test", now)
	if err != nil {
		t.Fatal(err)
	}
	ca := pemBlock("CERTIFICATE", authority.cert.Raw)
	cert, key, err := authority.IssueServer([]string{"localhost"}, now)
	if err != nil {
		t.Fatal(err)
	}
	path := func(name string, text []byte) string {
		p := filepath.Join(dir, name)
		if err := os.WriteFile(p, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return p
	}
	caFile, certFile, keyFile := path("ca.pem", ca), path("cert.pem", cert), path("key.pem", key)
	good := config.TLSConfig{CertFile: certFile, KeyFile: keyFile, ClientCAFile: caFile}
	conf, err := ServerConfig(&config.Config{DataDir: dir, TLS: good}, nil, now)
	if err != nil {
		t.Fatal(err)
	}
	if conf.ClientAuth != tls.RequireAndVerifyClientCert || conf.MinVersion != tls.VersionTLS12 {
		t.Errorf("got client auth %v and minimum version %x", conf.ClientAuth, conf.MinVersion)
	}
	if _, err := os.Stat(filepath.Join(dir, "dev")); !os.IsNotExist(err) {
		t.Errorf("a certificate was generated although one is configured: %v", err)
	}
	tests := []struct {
		name, want string
		tls        config.TLSConfig
	}{
		{"missing", "tls.cert", config.TLSConfig{CertFile: filepath.Join(dir, "none"), KeyFile: keyFile}},
		{"not_a_pair", "tls.cert", config.TLSConfig{CertFile: certFile, KeyFile: certFile}},
		{"no_client_ca", "tls.client_ca", config.TLSConfig{
			CertFile: certFile, KeyFile: keyFile,
			ClientCAFile: filepath.Join(dir, "none"),
		}},
		{
			"empty_client_ca", "contains no certificate",
			config.TLSConfig{CertFile: certFile, KeyFile: keyFile, ClientCAFile: keyFile},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if _, err := ServerConfig(&config.Config{DataDir: dir, TLS: tt.tls}, nil, now); err == nil ||
				!strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want an error with %q", err, tt.want)
			}
		})
	}
}

func TestOnlyAnExpiredCAIsReplaced(t *testing.T) {
	c, created := &config.Config{DataDir: t.TempDir()}, time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	files := generatedFilesOf(c)
	core, logs := observer.New(zap.WarnLevel)
	start := func(now time.Time) error {
		testutil.Must(t, PrepareCA(t.Context(), c, now, zap.New(core)))
		_, err := ServerConfig(c, Hosts(), now)
		return err
	}
	testutil.Must(t, start(created))
	cert, key := testutil.ReadFile(t, files.ca()), testutil.ReadFile(t, files.caKey())

	testutil.Must(t, start(created.Add(-2*time.Hour)))
	testutil.Must(t, start(created.Add(caLifetime-time.Hour)))
	testutil.Must(t, os.WriteFile(files.caKey(), []byte("damaged"), 0o600))
	if err := start(created); err == nil || !strings.Contains(err.Error(), "remove it to generate a new CA") {
		t.Errorf("got %v with a damaged key", err)
	}
	if testutil.ReadFile(t, files.ca()) != cert || logs.Len() > 0 {
		t.Fatal("a CA that has not expired was replaced")
	}

	testutil.Must(t, os.WriteFile(files.caKey(), []byte(key), 0o600))
	testutil.Must(t, start(created.Add(caLifetime+time.Hour)))
	if testutil.ReadFile(t, files.ca()) == cert || logs.Len() != 1 {
		t.Fatalf("the expired CA was not replaced with a warning: %v", logs.All())
	}
	old, _ := filepath.Glob(logs.All()[0].ContextMap()["old_files"].(string))
	if len(old) != 2 || testutil.ReadFile(t, old[0]) != key || testutil.ReadFile(t, old[1]) != cert {
		t.Errorf("the old files were not kept: %q", old)
	}
}

func TestKeyOfACAWithoutItsCertificateIsNotOverwritten(t *testing.T) {
	base := filepath.Join(t.TempDir(), "ca")
	testutil.Must(t, os.WriteFile(base+".key", []byte("key"), 0o600))
	if _, err := OpenAuthority(base, "test", time.Now()); err == nil || testutil.ReadFile(t, base+".key") != "key" {
		t.Errorf("got %v", err)
	}
}
