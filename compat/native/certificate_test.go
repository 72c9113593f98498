package native

import (
	"crypto/tls"
	"os"

	"github.com/felixlog/felix/internal/testcert"
)

// protocolID is the ALPN identifier of the native protocol.
const protocolID = "felix/1"

// serverTLSConfig returns the TLS configuration for a ClientHello. It negotiates ALPN only if the client offers it.
func serverTLSConfig(h *tls.ClientHelloInfo, pair tls.Certificate) *tls.Config {
	c := &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{pair}}
	if len(h.SupportedProtos) > 0 {
		c.NextProtos = []string{protocolID}
	}
	return c
}

// newCertificate creates a CA, writes it to caFile and returns a localhost certificate signed by it.
func newCertificate(caFile string) (tls.Certificate, error) {
	ca := testcert.NewCA()
	return ca.Server().TLS, os.WriteFile(caFile, ca.CertPEM, 0o600)
}
