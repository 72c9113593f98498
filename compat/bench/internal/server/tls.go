package server

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/felixlog/felix/internal/testcert"
)

// TLSDir is a directory that holds a CA certificate and a server key pair for localhost.
type TLSDir string

// CA returns the path of the CA certificate.
func (d TLSDir) CA() string { return filepath.Join(string(d), "ca.pem") }

// Cert returns the path of the server certificate.
func (d TLSDir) Cert() string { return filepath.Join(string(d), "cert.pem") }

// Key returns the path of the server's private key.
func (d TLSDir) Key() string { return filepath.Join(string(d), "cert-key.pem") }

// keystore returns the path of a file with the server's key and certificate, for Kafka.
func (d TLSDir) keystore() string { return filepath.Join(string(d), "keystore.pem") }

// NewTLSDir writes a new CA and server certificate to dir. They use P-256, like Felix's development mode.
func NewTLSDir(dir string) (TLSDir, error) {
	d := TLSDir(dir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return d, err
	}
	ca := testcert.NewCA()
	cert := ca.Server()
	_, _, err := cert.WriteFiles(dir, "cert")
	return d, errors.Join(err, os.WriteFile(d.CA(), ca.CertPEM, 0o600),
		os.WriteFile(d.keystore(), slices.Concat(cert.KeyPEM, cert.CertPEM), 0o600))
}
