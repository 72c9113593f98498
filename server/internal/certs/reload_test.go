package certs

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.uber.org/zap"

	"github.com/felixlog/felix/server/internal/config"
)

func metricValue(t *testing.T, m prometheus.Metric) float64 {
	t.Helper()
	var out dto.Metric
	if err := m.Write(&out); err != nil {
		t.Fatal(err)
	}
	return out.GetGauge().GetValue() + out.GetCounter().GetValue()
}

// Each step modifies the certificate files and checks which certificate a handshake gets.
func TestCertificateReload(t *testing.T) {
	dir := t.TempDir()
	now := time.Now()
	certFile, keyFile := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	writes := 0
	write := func(path string, text []byte) {
		t.Helper()
		writes++
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		at := now.Add(time.Duration(writes) * time.Minute) // file system timestamps may be coarse
		if err := os.Chtimes(path, at, at); err != nil {
			t.Fatal(err)
		}
	}
	pair := func(at time.Time) (cert, key []byte) {
		t.Helper()
		ca, err := OpenAuthority(filepath.Join(t.TempDir(), "ca"), "test", at)
		if err != nil {
			t.Fatal(err)
		}
		if cert, key, err = ca.IssueServer([]string{"localhost"}, at); err != nil {
			t.Fatal(err)
		}
		return cert, key
	}
	cert1, key1 := pair(now)
	cert2, key2 := pair(now.Add(-time.Hour))
	expired, expiredKey := pair(now.Add(-2 * certLifetime))
	write(certFile, cert1)
	write(keyFile, key1)
	c := &config.Config{DataDir: dir, TLS: config.TLSConfig{CertFile: certFile, KeyFile: keyFile}}
	m := NewStore(c, nil, zap.NewNop(), func() time.Time { return now })
	conf, err := m.Clients()
	if err != nil {
		t.Fatal(err)
	}
	if len(conf.Certificates) != 0 {
		t.Error("Certificates is still set, so clients without SNI would never see a reload")
	}
	steps := []struct {
		name              string
		after             time.Duration
		change            func()
		second            bool // expect the second certificate
		reloads, failures float64
	}{
		{"at_the_start", time.Hour, nil, false, 0, 0},
		{"half_of_a_pair", time.Second, func() { write(certFile, cert2) }, false, 0, 1},
		{"failure_counted_once", time.Second, nil, false, 0, 1},
		{"both_halves", time.Second, func() { write(keyFile, key2) }, true, 1, 1},
		{"within_reload_interval", time.Second / 2, func() { write(certFile, cert1) }, true, 1, 1},
		{"half_again", time.Second, nil, true, 1, 2},
		{"the_same_again", time.Second, func() { write(certFile, cert2) }, true, 1, 2},
		{"missing", time.Second, func() { os.Remove(keyFile) }, true, 1, 3},
		{"still_missing", time.Second, nil, true, 1, 3},
		{"expired", time.Second, func() { write(certFile, expired); write(keyFile, expiredKey) }, true, 1, 4},
		{"garbage", time.Second, func() { write(certFile, []byte("no certificate")) }, true, 1, 5},
		{"the_first_again", time.Second, func() { write(certFile, cert1); write(keyFile, key1) }, false, 2, 5},
	}
	for _, step := range steps {
		t.Run(step.name, func(t *testing.T) {
			now = now.Add(step.after)
			if step.change != nil {
				step.change()
			}
			got, err := conf.GetCertificate(&tls.ClientHelloInfo{ServerName: "localhost"})
			if err != nil {
				t.Fatal(err)
			}
			want, _ := tls.X509KeyPair(cert1, key1)
			if step.second {
				want, _ = tls.X509KeyPair(cert2, key2)
			}
			if !got.Leaf.Equal(want.Leaf) {
				t.Errorf("got a certificate expiring at %v, want %v", got.Leaf.NotAfter, want.Leaf.NotAfter)
			}
			if r, f := metricValue(t, m.reloads), metricValue(t, m.failures); r != step.reloads || f != step.failures {
				t.Errorf("%v reloads and %v failures, want %v and %v", r, f, step.reloads, step.failures)
			}
		})
	}
}
