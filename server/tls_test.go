package server

import (
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
)

func TestAPITLS(t *testing.T) {
	c := new(config.Config)
	s := certs.NewStore(c, nil, zap.NewNop(), time.Now)
	if conf, err := s.API(); conf != nil || err != nil {
		t.Errorf("got %v, %v without a certificate, want plain HTTP", conf, err)
	}
	c.TLS.APICertFile, c.TLS.APIKeyFile = writeCertificate(t, testcert.NewCA().Server())
	conf, err := s.API()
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
