package cli

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testcert"
)

func TestExpiredCertificateErrorNamesTheRemedy(t *testing.T) {
	ca, now := testcert.NewCA(), time.Now()
	for remedy, start := range map[string]time.Time{"felix init renew": now.Add(-2 * time.Hour), "clock": now.Add(time.Hour)} {
		leaf := ca.Issue(x509.Certificate{NotBefore: start, NotAfter: start.Add(time.Hour)}).TLS.Leaf
		_, cause := leaf.Verify(x509.VerifyOptions{Roots: ca.Pool()})
		err := ExpiredCertificateError("10.0.0.1:8443", &tls.CertificateVerificationError{Err: cause})
		if err == nil || !strings.Contains(err.Error(), remedy) || ExitStatusOf(err) != ExitUnreachable {
			t.Errorf("got %v, want %q", err, remedy)
		}
	}
	if err := ExpiredCertificateError("10.0.0.1:8443", x509.UnknownAuthorityError{}); err != nil {
		t.Errorf("got %v for another failure", err)
	}
}
