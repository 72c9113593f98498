package certs

import (
	"crypto/tls"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/server/internal/config"
)

// Store holds the certificates that a node uses, and reloads them when their files change. The methods that return a
// configuration may be called only during startup.
type Store struct {
	Config  *config.Config
	Metrics *Metrics
	Logger  *zap.Logger
	Now     func() time.Time

	clients *tls.Config       // cached by Clients
	reloads []func()          // one per certificate or CA file in use
	trusts  map[string]*Trust // by file
}

// Clients returns a copy of the configuration that the Kafka and native listeners share. The first call creates it, if
// necessary with a new certificate for addrs.
func (s *Store) Clients(addrs ...string) (*tls.Config, error) {
	if s.clients == nil {
		conf, err := ServerConfig(s.Config, Hosts(addrs...), s.Now())
		if err != nil {
			return nil, err
		}
		certFile, keyFile := Paths(s.Config)
		s.watch(conf, certFile, keyFile, s.Metrics)
		if err := s.RequireClientCA(conf, s.Config.TLS.ClientCAFile); err != nil {
			return nil, fmt.Errorf("tls.client_ca: %w", err)
		}
		s.clients = conf
	}
	return s.clients.Clone(), nil
}

// Current returns the DER certificate that clients see now. Clients must have succeeded.
func (s *Store) Current() ([]byte, error) {
	cert, err := s.clients.GetCertificate(new(tls.ClientHelloInfo))
	if err != nil {
		return nil, err
	}
	return cert.Certificate[0], nil
}

// API returns the API's configuration, or nil for plain HTTP if no API certificate is configured.
func (s *Store) API() (*tls.Config, error) {
	c := &s.Config.TLS
	if c.APICertFile == "" {
		return nil, nil
	}
	conf, err := Load(c.APICertFile, c.APIKeyFile, "")
	if err != nil {
		return nil, fmt.Errorf("api_tls_cert and api_tls_key: %w", err)
	}
	s.watch(conf, c.APICertFile, c.APIKeyFile, s.Metrics.WithoutExpiry())
	return conf, nil
}

// Bootstrap returns the result of BootstrapConfig.
func (s *Store) Bootstrap() (*tls.Config, error) {
	c := &s.Config.API
	conf, err := BootstrapConfig(c)
	if err == nil && conf != nil {
		s.watch(conf, c.BootstrapCertFile, c.BootstrapKeyFile, s.Metrics.WithoutExpiry())
		err = s.RequireClientCA(conf, c.BootstrapClientCAFile)
	}
	return conf, err
}

// Trust returns the CAs in file.
func (s *Store) Trust(file string) (*Trust, error) {
	if t := s.trusts[file]; t != nil {
		return t, nil
	}
	pool, err := loadPool(file)
	if err != nil {
		return nil, err
	}
	if s.trusts == nil {
		s.trusts = map[string]*Trust{}
	}
	t := newTrust(file, pool, s.Metrics, s.Logger, s.Now)
	s.trusts[file], s.reloads = t, append(s.reloads, t.reload)
	return t, nil
}

// RequireClientCA makes conf require a client certificate signed by a CA in file. It does nothing if file is empty.
func (s *Store) RequireClientCA(conf *tls.Config, file string) error {
	if file == "" {
		return nil
	}
	t, err := s.Trust(file)
	if err == nil {
		t.Require(conf)
	}
	return err
}

// Peer returns the result of PeerCredentials.
func (s *Store) Peer() (*peer.Credentials, error) {
	creds, reload, err := PeerCredentials(s.Config, s.Metrics, s.Logger, s.Now)
	if err == nil {
		s.reloads = append(s.reloads, reload)
	}
	return creds, err
}

func (s *Store) watch(conf *tls.Config, certFile, keyFile string, m *Metrics) {
	s.reloads = append(s.reloads, Watch(conf, certFile, keyFile, m, s.Logger, s.Now))
}

// Reload rereads every certificate and CA file.
func (s *Store) Reload() {
	for _, reload := range s.reloads {
		reload()
	}
}
