package server

import (
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/testcert"
)

func TestAPITLS(t *testing.T) {
	n := &Node{logger: zap.NewNop(), metrics: newMetrics(newRegistry())}
	if conf, err := n.apiTLS(time.Now); conf != nil || err != nil {
		t.Errorf("got %v, %v without a certificate, want plain HTTP", conf, err)
	}
	n.config.TLS.APICertFile, n.config.TLS.APIKeyFile = writeCertificate(t, testcert.NewCA().Server())
	conf, err := n.apiTLS(time.Now)
	if err != nil {
		t.Fatal(err)
	}
	if pair, err := conf.GetCertificate(nil); err != nil || pair == nil {
		t.Errorf("got %v, %v", pair, err)
	}
}

// writeCertificate writes cert and its key to a temporary directory.
func writeCertificate(t *testing.T, cert *testcert.Cert) (certFile, keyFile string) {
	t.Helper()
	certFile, keyFile, err := cert.WriteFiles(t.TempDir(), "cert")
	if err != nil {
		t.Fatal(err)
	}
	return certFile, keyFile
}
