package testcert

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"
)

// Cert is a certificate and its private key.
type Cert struct {
	TLS             tls.Certificate // TLS.Leaf is set
	CertPEM, KeyPEM []byte
}

// NewCA returns a self-signed CA certificate with a unique name.
func NewCA() *Cert {
	return sign(nil, &x509.Certificate{
		Subject: pkix.Name{CommonName: "test CA " + rand.Text()}, IsCA: true, KeyUsage: x509.KeyUsageCertSign,
	})
}

// Server issues a certificate for localhost, 127.0.0.1 and ::1. The receiver must be a CA.
func (c *Cert) Server() *Cert {
	return c.Issue(x509.Certificate{
		Subject:     pkix.Name{CommonName: "localhost"},
		DNSNames:    []string{"localhost"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback},
	})
}

// Issue signs a certificate for a new key. The receiver must be a CA. Unless the template specifies otherwise, the
// certificate is valid for two days, for both servers and clients.
func (c *Cert) Issue(template x509.Certificate) *Cert {
	template.KeyUsage |= x509.KeyUsageDigitalSignature
	if template.ExtKeyUsage == nil {
		template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	}
	return sign(c, &template)
}

// Pool returns a certificate pool that trusts only c.
func (c *Cert) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(c.TLS.Leaf)
	return pool
}

// WriteFiles writes <name>.pem and <name>-key.pem to dir and returns their paths.
func (c *Cert) WriteFiles(dir, name string) (certFile, keyFile string, err error) {
	certFile, keyFile = filepath.Join(dir, name+".pem"), filepath.Join(dir, name+"-key.pem")
	err = errors.Join(os.WriteFile(certFile, c.CertPEM, 0o600), os.WriteFile(keyFile, c.KeyPEM, 0o600))
	return certFile, keyFile, err
}

// sign creates a certificate signed by issuer, or a self-signed one if issuer is nil.
func sign(issuer *Cert, template *x509.Certificate) *Cert {
	template.BasicConstraintsValid = true
	if template.NotAfter.IsZero() {
		// The fake clock of testing/synctest starts in 2000.
		template.NotBefore, template.NotAfter = time.Unix(0, 0), time.Now().Add(48*time.Hour)
	}
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	parent, signer := template, any(key)
	if issuer != nil {
		parent, signer = issuer.TLS.Leaf, issuer.TLS.PrivateKey
	}
	der := must(x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer))
	return &Cert{
		TLS:     tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: must(x509.ParseCertificate(der))},
		CertPEM: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		KeyPEM:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}),
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
