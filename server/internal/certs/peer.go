package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/keypair"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/server/internal/config"
)

// PeerCredentials returns the credentials for connections between nodes, or nil if those do not use TLS. The
// certificate and the CAs are reloaded when their files change or reload is called, unless the CAs would then reject
// the certificate.
func PeerCredentials(
	c *config.Config, m *Metrics, logger *zap.Logger, now func() time.Time,
) (creds *peer.Credentials, reload func(), err error) {
	conf, err := loadPeerConfig(c)
	if conf == nil {
		return nil, func() {}, err
	}
	cas := newTrust(c.Cluster.CAFile, conf.ClientCAs, m, logger, now)
	f := &reloader{
		certFile: c.Cluster.CertFile, keyFile: c.Cluster.KeyFile, metrics: m.WithoutExpiry(), logger: logger, now: now,
		verify: func(pair *tls.Certificate) error {
			cas.reload() // they may have been replaced together
			return verifyPeerCert(pair, cas.Pool(), c)
		},
	}
	cas.verify = func(pool *x509.CertPool) error {
		next, err := keypair.Load(f.certFile, f.keyFile)
		if err == nil && verifyPeerCert(&next, pool, c) == nil {
			return nil
		}
		return verifyPeerCert(f.current.Load(), pool, c)
	}
	f.setCurrent(&conf.Certificates[0])
	m.peer.Store(f)
	creds = &peer.Credentials{
		CAs: cas.Pool, Certificate: func() (*tls.Certificate, error) { return f.getCertificate(nil) },
	}
	reload = func() {
		cas.reload()
		f.reload()
	}
	return creds, reload, nil
}

// loadPeerConfig loads and verifies the peer_tls files. It returns nil if the node does not use them.
func loadPeerConfig(c *config.Config) (*tls.Config, error) {
	if !c.Cluster.Enabled() || c.Cluster.AllowUnauthenticated {
		return nil, nil
	}
	conf, err := Load(c.Cluster.CertFile, c.Cluster.KeyFile, c.Cluster.CAFile)
	if err == nil {
		err = verifyPeerCert(&conf.Certificates[0], conf.ClientCAs, c)
	}
	if err != nil {
		return nil, fmt.Errorf("peer_tls.cert, peer_tls.key and peer_tls.ca: %w", err)
	}
	return conf, nil
}

// verifyPeerCert applies the checks that other nodes will make.
func verifyPeerCert(pair *tls.Certificate, cas *x509.CertPool, c *config.Config) error {
	chain, err := x509.ParseCertificates(slices.Concat(pair.Certificate...))
	if err != nil {
		return err
	}
	if err := peer.CheckController(chain[0]); err != nil && c.HasRole(config.RoleController) {
		return err
	}
	creds := peer.Credentials{CAs: func() *x509.CertPool { return cas }}
	if err := creds.Verify(chain, ids.NodeID(c.NodeID), x509.ExtKeyUsageServerAuth); err != nil {
		return err
	}
	return creds.Verify(chain, ids.NodeID(c.NodeID), x509.ExtKeyUsageClientAuth)
}
