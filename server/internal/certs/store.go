package certs

import (
	"crypto/tls"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/server/internal/config"
)

// Store holds the certificates that a node uses, and reloads them when their files change. The methods that return a
// configuration may be called only during startup. The others are safe for concurrent use.
type Store struct {
	config            *config.Config
	logger            *zap.Logger
	now               func() time.Time
	reloads, failures prometheus.Counter

	clients *tls.Config       // cached by Clients
	trusts  map[string]*Trust // cached by Trust
	inUse   atomic.Pointer[inUse]
	// renewing serializes the renewals of the generated certificate, so that its two files match.
	renewing sync.Mutex
}

// inUse lists the files that the listeners have opened so far. It is immutable, because a scrape can read it during
// startup.
type inUse struct {
	listeners     []*reloader // of all listeners except that for peers
	clients, peer *reloader   // nil if unused
	trusts        []*Trust
}

func (u *inUse) certificates() []*reloader {
	if u.peer == nil {
		return u.listeners
	}
	return append(slices.Clone(u.listeners), u.peer)
}

// NewStore returns an empty Store, and registers its metrics with r unless that is nil.
func NewStore(c *config.Config, r prometheus.Registerer, logger *zap.Logger, now func() time.Time) *Store {
	f := promauto.With(r)
	s := &Store{
		config: c, logger: logger, now: now, trusts: map[string]*Trust{},
		reloads: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_tls_certificate_reloads_total", Help: "Certificates reloaded after their files changed.",
		}),
		failures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_tls_certificate_reload_failures_total",
			Help: "Failed certificate reloads. The previous certificate stays in use.",
		}),
	}
	s.inUse.Store(new(inUse))
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_tls_certificate_expiry_timestamp_seconds",
		Help: "Earliest expiry of the listeners' certificates and their CAs in Unix time, or 0 without TLS.",
	}, func() float64 { return earliestEnd(s.inUse.Load().listeners...) })
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_peer_certificate_expiry_timestamp_seconds",
		Help: "Earliest expiry of the peer certificate and its CAs in Unix time, or 0 without peer TLS.",
	}, func() float64 {
		if peer := s.inUse.Load().peer; peer != nil {
			return earliestEnd(peer)
		}
		return 0
	})
	return s
}

// update publishes a changed copy of s.inUse. Only the goroutine that starts the node calls it.
func (s *Store) update(change func(*inUse)) {
	next := *s.inUse.Load()
	change(&next)
	s.inUse.Store(&next)
}

// Clients returns a copy of the configuration that the Kafka and native listeners share. The first call creates it, if
// necessary with a new certificate for addrs.
func (s *Store) Clients(addrs ...string) (*tls.Config, error) {
	if s.clients == nil {
		conf, err := ServerConfig(s.config, Hosts(addrs...), s.now())
		if err != nil {
			return nil, err
		}
		certFile, keyFile := Paths(s.config)
		f := s.watch(conf, certFile, keyFile)
		s.update(func(u *inUse) { u.clients = f })
		if err := s.RequireClientCA(conf, s.config.TLS.ClientCAFile); err != nil {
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
	c := &s.config.TLS
	if c.APICertFile == "" {
		return nil, nil
	}
	conf, err := Load(c.APICertFile, c.APIKeyFile, "")
	if err != nil {
		return nil, fmt.Errorf("api_tls_cert and api_tls_key: %w", err)
	}
	s.watch(conf, c.APICertFile, c.APIKeyFile)
	return conf, nil
}

// Bootstrap returns the result of BootstrapConfig.
func (s *Store) Bootstrap() (*tls.Config, error) {
	c := &s.config.API
	conf, err := BootstrapConfig(c)
	if err == nil && conf != nil {
		s.watch(conf, c.BootstrapCertFile, c.BootstrapKeyFile)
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
	t := s.newTrust(file, pool)
	s.trusts[file] = t
	s.update(func(u *inUse) { u.trusts = append(u.trusts, t) })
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

// watch modifies conf to reload its single certificate whenever certFile or keyFile changes.
func (s *Store) watch(conf *tls.Config, certFile, keyFile string) *reloader {
	// No setting names the CA of a listener, because only clients need it. felix init puts ca.pem beside the
	// certificate, and cert-manager ca.crt.
	dir := filepath.Dir(certFile)
	caFiles := []string{filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca.crt"), s.config.TLS.ClientCAFile}
	if generated := generatedFilesOf(s.config); certFile == generated.cert() {
		caFiles = []string{generated.ca()}
	}
	f := &reloader{certFile: certFile, keyFile: keyFile, caFiles: caFiles, store: s}
	f.current.Store(&conf.Certificates[0])
	f.lastCheck.Store(s.now().UnixNano())
	// If Certificates stayed set, crypto/tls would skip GetCertificate for clients that send no SNI.
	conf.Certificates, conf.GetCertificate = nil, f.getCertificate
	s.update(func(u *inUse) { u.listeners = append(u.listeners, f) })
	return f
}

// Reload rereads every certificate and CA file.
func (s *Store) Reload() {
	u := s.inUse.Load()
	for _, t := range u.trusts {
		t.reload()
	}
	for _, f := range u.certificates() {
		f.reload()
	}
}
