package certs

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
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

func generatedFilesOf(c *config.Config) generatedFiles {
	return generatedFiles{caDir: c.DevDir(), dir: c.LocalDevDir()}
}

// generatedFiles locates the generated CA and the latest server certificate. All files are private to the
// node's user, because the CA key allows impersonating the server.
type generatedFiles struct{ caDir, dir string }

func (d generatedFiles) ca() string { return filepath.Join(d.caDir, "ca.pem") }

func (d generatedFiles) caKey() string { return filepath.Join(d.caDir, "ca.key") }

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
	cert, key, err := ca.IssueServer(hosts, now)
	if err != nil {
		return err
	}
	return errors.Join(datadir.WriteFileNoSync(d.key(), key, 0o600), datadir.WriteFileNoSync(d.cert(), cert, 0o600))
}

// PrepareSharedCA creates the generated CA under a lock if several nodes share it, so that they all use the same one.
func PrepareSharedCA(ctx context.Context, c *config.Config, now time.Time) error {
	if c.SharedDevDir == "" {
		return nil
	}
	if err := os.MkdirAll(c.SharedDevDir, 0o700); err != nil {
		return err
	}
	d := generatedFilesOf(c)
	if d.loadCA(now) != nil {
		return nil
	}
	return datadir.WithLock(ctx, c.SharedDevDir, func() error {
		_, err := d.loadOrCreateCA(now)
		return err
	})
}

// loadOrCreateCA loads the stored CA, or creates one if it is missing, unreadable or about to expire.
func (d generatedFiles) loadOrCreateCA(now time.Time) (*Authority, error) {
	if ca := d.loadCA(now); ca != nil {
		return ca, nil
	}
	return createAuthority(d.ca(), d.caKey(), "Felix development CA", now)
}

// loadCA returns the stored CA, or nil if it is not usable.
func (d generatedFiles) loadCA(now time.Time) *Authority {
	pair, err := tls.LoadX509KeyPair(d.ca(), d.caKey())
	if err == nil {
		key, ok := pair.PrivateKey.(*ecdsa.PrivateKey)
		if ok && pair.Leaf.CheckSignatureFrom(pair.Leaf) == nil &&
			now.After(pair.Leaf.NotBefore) && now.Add(certLifetime).Before(pair.Leaf.NotAfter) {
			return &Authority{cert: pair.Leaf, key: key}
		}
	}
	return nil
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
func CAFile(devDir string) string { return generatedFiles{caDir: devDir}.ca() }
