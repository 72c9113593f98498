package certs

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/keypair"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/server/internal/datadir"
)

// The common names of the certificates that felix init writes. A CA's name also has a random suffix.
const (
	ServerCAName = "Felix server CA"
	PeerCAName   = "Felix peer CA"
	serverName   = "Felix server"
)

// Authority is a CA and its private key.
type Authority struct {
	cert *x509.Certificate
	key  any
	// bundle has all certificates of the CA's file, which are several while one CA replaces another.
	bundle []*x509.Certificate
}

// OpenAuthority loads the CA in <base>.pem whose key is in <base>.key. If there is neither file, it creates a CA called
// name.
func OpenAuthority(base, name string, now time.Time) (*Authority, error) {
	certFile, keyFile := base+".pem", base+".key"
	if _, err := os.Stat(certFile); !errors.Is(err, fs.ErrNotExist) {
		return loadAuthority(certFile, keyFile)
	}
	if _, err := os.Stat(keyFile); err == nil {
		// A new CA would overwrite the key of one that nodes and clients may still trust.
		return nil, fmt.Errorf("%s is missing, but %s exists: copy it back from a node's directory", certFile, keyFile)
	}
	// The suffix tells the CAs of different clusters apart in error messages.
	return createAuthority(certFile, keyFile, name+" "+rand.Text()[:8], now)
}

func loadAuthority(certFile, keyFile string) (*Authority, error) {
	bundle, certErr := ReadBundle(certFile)
	key, keyErr := textfile.Read(keyFile)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return nil, fmt.Errorf("load the CA %s: %w", certFile, err)
	}
	var err error
	for _, cert := range bundle {
		var pair tls.Certificate
		if pair, err = keypair.Parse(EncodeBundle(cert), key); err == nil {
			return &Authority{cert: cert, key: pair.PrivateKey, bundle: bundle}, nil
		}
	}
	return nil, fmt.Errorf("load the CA %s: %w", certFile, err)
}

// ReadBundle returns the certificates in a PEM file, of which there is at least one.
func ReadBundle(file string) (bundle []*x509.Certificate, err error) {
	text, err := textfile.Read(file)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		bundle = append(bundle, cert)
	}
	if len(bundle) == 0 {
		return nil, cmp.Or(keypair.CheckFormat(text), fmt.Errorf("%s contains no certificate", file))
	}
	return bundle, nil
}

// EncodeBundle returns certificates as PEM.
func EncodeBundle(bundle ...*x509.Certificate) (text []byte) {
	for _, cert := range bundle {
		text = append(text, pemBlock("CERTIFICATE", cert.Raw)...)
	}
	return text
}

// Names returns the DNS names and IP addresses for which cert is valid.
func Names(cert *x509.Certificate) []string {
	names := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	return names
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
	ca.bundle = []*x509.Certificate{ca.cert}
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

// PEM returns all certificates of the CA's file.
func (a *Authority) PEM() []byte { return EncodeBundle(a.bundle...) }

// Certificate returns the certificate that belongs to the CA's key.
func (a *Authority) Certificate() *x509.Certificate { return a.cert }

// IssueServer returns a PEM server certificate and key for the given DNS names and IP addresses. It is separate from
// the CA certificate because some clients reject a CA as a leaf.
func (a *Authority) IssueServer(hosts []string, now time.Time) (cert, key []byte, err error) {
	leaf := &x509.Certificate{
		Subject: pkix.Name{CommonName: serverName}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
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
	return a.RenewPeer(node, now, now, units...)
}

// RenewPeer is like IssuePeer, but the certificate states that it was issued at firstIssued. A revocation of the
// certificate that it replaces therefore covers it too.
func (a *Authority) RenewPeer(node string, firstIssued, now time.Time, units ...string) (cert, key []byte, err error) {
	subject := pkix.Name{
		CommonName: node, OrganizationalUnit: units, SerialNumber: firstIssued.UTC().Format(peer.IssueTimeLayout),
	}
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
