package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/keypair"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/server/internal/config"
)

// Peer returns the credentials for connections between nodes, or nil if those do not use TLS. The certificate and the
// CAs are reloaded when their files change, unless the CAs would then reject the certificate.
func (s *Store) Peer() (*peer.Credentials, error) {
	c := s.config
	conf, err := loadPeerConfig(c)
	if conf == nil {
		return nil, err
	}
	cas := s.newTrust(c.Cluster.CAFile, conf.ClientCAs)
	f := &reloader{
		certFile: c.Cluster.CertFile, keyFile: c.Cluster.KeyFile, caFiles: []string{c.Cluster.CAFile}, store: s,
		verify: func(pair *tls.Certificate) error {
			_ = cas.refresh() // they may have been replaced together
			return verifyPeerCert(pair, cas.Pool(), c)
		},
	}
	cas.verify = func(pool *x509.CertPool) error {
		next, err := keypair.Load(f.certFile, f.keyFile)
		if err == nil && verifyPeerCert(&next, pool, c) == nil {
			return nil
		}
		if verifyPeerCert(f.current.Load(), cas.current.Load(), c) == nil {
			return verifyPeerCert(f.current.Load(), pool, c)
		}
		return nil // its CA has expired, so new CAs cannot make things worse
	}
	f.current.Store(&conf.Certificates[0])
	s.update(func(u *inUse) { u.peer, u.trusts = f, append(u.trusts, cas) })
	return &peer.Credentials{
		CAs: cas.Pool, Certificate: func() (*tls.Certificate, error) { return f.getCertificate(nil) },
	}, nil
}

// loadPeerConfig loads and verifies the peer_tls files. It returns nil if the node does not use them.
func loadPeerConfig(c *config.Config) (*tls.Config, error) {
	if !c.Cluster.Enabled() || c.Cluster.AllowUnauthenticated {
		return nil, nil
	}
	conf, err := Load(c.Cluster.CertFile, c.Cluster.KeyFile, c.Cluster.CAFile)
	if err != nil {
		return nil, fmt.Errorf("peer_tls.cert, peer_tls.key and peer_tls.ca: %w", err)
	}
	if err = verifyPeerCert(&conf.Certificates[0], conf.ClientCAs, c); err == nil {
		return conf, nil
	}
	now := time.Now() // the clock that crypto/x509 has used
	links := chainOf(&conf.Certificates[0], c.Cluster.CertFile, c.Cluster.CAFile)
	if i := slices.IndexFunc(links, func(l link) bool { return now.After(l.cert.NotAfter) }); i >= 0 {
		return nil, fmt.Errorf("%w: %s", peer.ErrCertificate, links[i].describe(c, now))
	}
	return nil, fmt.Errorf("peer_tls.cert, peer_tls.key and peer_tls.ca: %w", err)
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
