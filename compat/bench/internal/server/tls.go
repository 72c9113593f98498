package server

import (
	"errors"
	"os"
	"path/filepath"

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

// NewTLSDir writes a new CA and server certificate to dir. They use P-256, like Felix's development mode.
func NewTLSDir(dir string) (TLSDir, error) {
	d := TLSDir(dir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return d, err
	}
	ca := testcert.NewCA()
	_, _, err := ca.Server().WriteFiles(dir, "cert")
	return d, errors.Join(err, os.WriteFile(d.CA(), ca.CertPEM, 0o600))
}
