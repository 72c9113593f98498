package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
)

const (
	// certLifetime is the validity period of a generated server certificate. Each startup issues a new one.
	certLifetime = 365 * 24 * time.Hour
	// caLifetime is the validity period of the generated CA. The CA persists across restarts so that clients can keep
	// trusting it. It is replaced when it would expire before a newly issued server certificate.
	caLifetime = 10 * 365 * 24 * time.Hour
)

// exportCA copies the generated CA certificate to the path to, readable by all users. An empty path does nothing.
func exportCA(caFile, to string) error {
	if to == "" {
		return nil
	}
	text, err := os.ReadFile(caFile)
	if err == nil {
		err = datadir.WriteFile(to, text, 0o644)
	}
	if err != nil {
		return fmt.Errorf("tls.cert_export: %w", err)
	}
	return nil
}

func generatedFilesOf(c *config.Config) generatedFiles { return generatedFiles{dir: c.DevDir()} }

// generatedFiles is the directory of the generated CA and its latest server certificate. All files are private to the
// node's user, because the CA key allows impersonating the server.
type generatedFiles struct{ dir string }

func (d generatedFiles) ca() string { return filepath.Join(d.dir, "ca.pem") }

func (d generatedFiles) caKey() string { return filepath.Join(d.dir, "ca.key") }

func (d generatedFiles) cert() string { return filepath.Join(d.dir, "server.pem") }

func (d generatedFiles) key() string { return filepath.Join(d.dir, "server.key") }

// issue writes a new server certificate for hosts.
func (d generatedFiles) issue(hosts []string, now time.Time) error {
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return err
	}
	ca, err := d.loadOrCreateCA(now)
	if err != nil {
		return err
	}
	cert, key, err := ca.issue(hosts, now)
	if err != nil {
		return err
	}
	return errors.Join(datadir.WriteFileNoSync(d.key(), key, 0o600), datadir.WriteFileNoSync(d.cert(), cert, 0o600))
}

// loadOrCreateCA loads the stored CA, or creates one if it is missing, unreadable or about to expire.
func (d generatedFiles) loadOrCreateCA(now time.Time) (*certAuthority, error) {
	pair, err := tls.LoadX509KeyPair(d.ca(), d.caKey())
	if err == nil {
		key, ok := pair.PrivateKey.(*ecdsa.PrivateKey)
		if ok && pair.Leaf.CheckSignatureFrom(pair.Leaf) == nil &&
			now.After(pair.Leaf.NotBefore) && now.Add(certLifetime).Before(pair.Leaf.NotAfter) {
			return &certAuthority{cert: pair.Leaf, key: key}, nil
		}
	}
	ca, err := newCA(now)
	if err != nil {
		return nil, err
	}
	keyText, err := EncodeKey(ca.key)
	if err != nil {
		return nil, err
	}
	// Write the key first, so that clients never trust a CA whose key was lost in a crash.
	return ca, errors.Join(datadir.WriteFile(d.caKey(), keyText, 0o600),
		datadir.WriteFile(d.ca(), pemBlock("CERTIFICATE", ca.cert.Raw), 0o600))
}

// certAuthority is the CA that signs generated server certificates.
type certAuthority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newCA(now time.Time) (*certAuthority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano()), Subject: pkix.Name{CommonName: "Felix development CA"},
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(caLifetime),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &certAuthority{cert: cert, key: key}, err
}

// issue returns a PEM server certificate and key for the given DNS names and IP addresses. It is separate from the CA
// certificate because some clients reject a CA as a leaf.
func (a *certAuthority) issue(hosts []string, now time.Time) (cert, key []byte, err error) {
	leafKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	leaf := &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano() + 1), Subject: pkix.Name{CommonName: "Felix development server"},
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(certLifetime), BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			leaf.IPAddresses = append(leaf.IPAddresses, ip)
		} else {
			leaf.DNSNames = append(leaf.DNSNames, h)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, leaf, a.cert, &leafKey.PublicKey, a.key)
	if err != nil {
		return nil, nil, err
	}
	key, err = EncodeKey(leafKey)
	return pemBlock("CERTIFICATE", der), key, err
}

// EncodeKey encodes a private key as PKCS #8 PEM.
func EncodeKey(key any) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return pemBlock("PRIVATE KEY", der), err
}

func pemBlock(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

// Hosts returns the names for a generated certificate: loopback, and the non-wildcard hosts of the advertised
// addresses.
func Hosts(advertised ...string) []string {
	hosts := []string{"localhost", "127.0.0.1", "::1"}
	for _, addr := range advertised {
		host, _, err := net.SplitHostPort(addr)
		if ip := net.ParseIP(host); err == nil && host != "" && (ip == nil || !ip.IsUnspecified()) &&
			!slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// CAFile returns the path of the generated CA certificate in devDir.
func CAFile(devDir string) string { return generatedFiles{devDir}.ca() }
