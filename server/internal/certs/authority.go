package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"time"

	"github.com/felixlog/felix/internal/keypair"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/server/internal/datadir"
)

// Authority is a CA and its private key.
type Authority struct {
	cert *x509.Certificate
	key  any
}

// OpenAuthority loads the CA in <base>.pem and <base>.key. If there is neither, it creates a CA called name.
func OpenAuthority(base, name string, now time.Time) (*Authority, error) {
	certFile, keyFile := base+".pem", base+".key"
	if _, err := os.Stat(certFile); !errors.Is(err, fs.ErrNotExist) {
		return loadAuthority(certFile, keyFile)
	}
	if _, err := os.Stat(keyFile); err == nil {
		// A new CA would overwrite the key of one that nodes and clients may still trust.
		return nil, fmt.Errorf("%s is missing: copy it back from a node's directory, or remove %s to create a new CA",
			certFile, keyFile)
	}
	// The suffix tells the CAs of different clusters apart in error messages.
	return createAuthority(certFile, keyFile, name+" "+rand.Text()[:8], now)
}

func loadAuthority(certFile, keyFile string) (*Authority, error) {
	pair, err := keypair.Load(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("load the CA %s: %w", certFile, err)
	}
	return &Authority{cert: pair.Leaf, key: pair.PrivateKey}, nil
}

func createAuthority(certFile, keyFile, name string, now time.Time) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: now.Add(-time.Hour), NotAfter: now.Add(caLifetime),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	ca := &Authority{key: key}
	if ca.cert, err = x509.ParseCertificate(der); err != nil {
		return nil, err
	}
	keyText, err := EncodeKey(key)
	if err != nil {
		return nil, err
	}
	// Write the key first, so that clients never trust a CA whose key was lost in a crash.
	if err := datadir.WriteFile(keyFile, keyText, 0o600); err != nil {
		return nil, err
	}
	return ca, datadir.WriteFile(certFile, ca.PEM(), 0o600)
}

// PEM returns the CA's certificate.
func (a *Authority) PEM() []byte { return pemBlock("CERTIFICATE", a.cert.Raw) }

// IssueServer returns a PEM server certificate and key for the given DNS names and IP addresses. It is separate from
// the CA certificate because some clients reject a CA as a leaf.
func (a *Authority) IssueServer(hosts []string, now time.Time) (cert, key []byte, err error) {
	leaf := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Felix server"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			leaf.IPAddresses = append(leaf.IPAddresses, ip)
		} else {
			leaf.DNSNames = append(leaf.DNSNames, h)
		}
	}
	return a.sign(leaf, now)
}

// IssuePeer returns a PEM certificate and key that identify a node to other nodes. units are its organizational units.
func (a *Authority) IssuePeer(node string, now time.Time, units ...string) (cert, key []byte, err error) {
	subject := pkix.Name{CommonName: node, OrganizationalUnit: units, SerialNumber: now.UTC().Format(peer.IssueTimeLayout)}
	return a.sign(&x509.Certificate{
		Subject: subject, DNSNames: []string{node},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, now)
}

func (a *Authority) sign(leaf *x509.Certificate, now time.Time) (cert, key []byte, err error) {
	leafKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	leaf.NotBefore, leaf.NotAfter = now.Add(-time.Hour), now.Add(certLifetime)
	leaf.BasicConstraintsValid, leaf.KeyUsage = true, x509.KeyUsageDigitalSignature
	der, err := x509.CreateCertificate(rand.Reader, leaf, a.cert, &leafKey.PublicKey, a.key)
	if err != nil {
		return nil, nil, err
	}
	key, err = EncodeKey(leafKey)
	return pemBlock("CERTIFICATE", der), key, err
}
