package certs

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
)

const (
	// certLifetime is the validity period of a generated server certificate. Each startup issues a new one, and so
	// does a running node shortly before the end.
	certLifetime = 365 * 24 * time.Hour
	// caLifetime is the validity period of the generated CA. The CA persists across restarts so that clients can keep
	// trusting it. It is replaced only after it has expired.
	caLifetime = 10 * 365 * 24 * time.Hour
)

// exportCA copies the generated CA certificate to the path to, readable by all users. An empty path does nothing.
func exportCA(caFile, to string) error {
	if to == "" {
		return nil
	}
	text, err := textfile.Read(caFile)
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
	return d.issueFrom(ca, hosts, now)
}

func (d generatedFiles) issueFrom(ca *Authority, hosts []string, now time.Time) error {
	cert, key, err := ca.IssueServer(hosts, now)
	if err != nil {
		return err
	}
	return errors.Join(datadir.WriteFileNoSync(d.key(), key, 0o600), datadir.WriteFileNoSync(d.cert(), cert, 0o600))
}

// PrepareCA moves the generated CA aside if it has expired. If several nodes share the CA, it also creates it, under a
// lock, so that they all use the same one.
func PrepareCA(ctx context.Context, c *config.Config, now time.Time, logger *zap.Logger) error {
	d := generatedFilesOf(c)
	if c.SharedDevDir == "" {
		return d.retireExpiredCA(now, logger)
	}
	if err := os.MkdirAll(c.SharedDevDir, 0o700); err != nil {
		return err
	}
	if ca, err := loadAuthority(d.ca(), d.caKey()); err == nil && now.Before(ca.cert.NotAfter) {
		return nil // the directory may be read-only
	}
	return datadir.WithLock(ctx, c.SharedDevDir, func() error {
		if err := d.retireExpiredCA(now, logger); err != nil {
			return err
		}
		_, err := d.loadOrCreateCA(now)
		return err
	})
}

// retireExpiredCA renames the CA's files if it has expired. Clients have copies of the CA, so nothing else is a reason
// to replace it: a CA that is not valid yet means that the clock is behind.
func (d generatedFiles) retireExpiredCA(now time.Time, logger *zap.Logger) error {
	ca, err := loadAuthority(d.ca(), d.caKey())
	if err != nil || now.Before(ca.cert.NotAfter) {
		return nil //nolint:nilerr // loadOrCreateCA reports it, if the node needs the CA
	}
	kept, err := d.setCAAside()
	if err == nil {
		logger.Warn("the generated CA has expired and is replaced: give clients the new file", zap.String("file", d.ca()),
			zap.Time("expired", ca.cert.NotAfter), zap.String("old_files", kept))
	}
	return err
}

// setCAAside renames those of the CA's files that exist, and returns a pattern for their new names.
func (d generatedFiles) setCAAside() (string, error) {
	suffix := ".old-" + strings.ToLower(rand.Text()[:8])
	for _, name := range []string{d.ca(), d.caKey()} { // after a crash in between, the CA counts as missing
		if err := os.Rename(name, name+suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	return filepath.Join(d.caDir, "ca.*"+suffix), nil
}

// loadOrCreateCA loads the stored CA, or creates one if there is no certificate.
func (d generatedFiles) loadOrCreateCA(now time.Time) (*Authority, error) {
	if _, err := os.Stat(d.ca()); errors.Is(err, fs.ErrNotExist) {
		if _, err := d.setCAAside(); err != nil {
			return nil, err
		}
		return createAuthority(d.ca(), d.caKey(), "Felix development CA", now)
	}
	return d.loadCA()
}

func (d generatedFiles) loadCA() (*Authority, error) {
	ca, err := loadAuthority(d.ca(), d.caKey())
	if err == nil && ca.cert.CheckSignatureFrom(ca.cert) != nil {
		err = fmt.Errorf("the CA %s is damaged", d.ca())
	}
	if err != nil {
		return nil, fmt.Errorf("%w; restore ca.pem and its key, or remove it to generate a new CA, which clients "+
			"must then be given", err)
	}
	return ca, nil
}

// CheckGeneratedCA returns an error if devDir has a generated CA that a node could not use.
func CheckGeneratedCA(devDir string) error {
	d := generatedFiles{caDir: devDir}
	if _, err := os.Stat(d.ca()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	_, err := d.loadCA()
	return err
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
