package certs

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/keypair"
)

// reloadInterval is the minimum time between checks of the certificate files.
const reloadInterval = time.Second

// reloader serves a certificate and reloads it when its files change. Handshakes trigger the check, at most once per
// reloadInterval. An invalid pair (partly replaced, expired or mismatched) is logged once, and the previous
// certificate stays in use.
type reloader struct {
	certFile, keyFile string
	logger            *zap.Logger
	now               func() time.Time
	metrics           *Metrics
	verify            func(*tls.Certificate) error // optional check of a new certificate

	current   atomic.Pointer[tls.Certificate]
	checking  sync.Mutex   // held while one handshake checks the files; the others use current
	lastCheck atomic.Int64 // Unix nanoseconds

	cert, key os.FileInfo // file state at the last load; guarded by checking
}

// Metrics reports certificate expiry and reloads.
type Metrics struct {
	peer              *atomic.Pointer[reloader] // set by PeerCredentials
	expires           prometheus.Gauge
	reloads, failures prometheus.Counter
}

// WithoutExpiry returns a copy of m that counts reloads but does not export the expiry time. That gauge describes
// only the certificate of the Kafka and native listeners.
func (m Metrics) WithoutExpiry() *Metrics {
	m.expires = prometheus.NewGauge(prometheus.GaugeOpts{Name: "unregistered"})
	return &m
}

// NewMetrics registers the certificate metrics with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	f := promauto.With(r)
	peer := new(atomic.Pointer[reloader])
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_peer_certificate_expiry_timestamp_seconds",
		Help: "Expiry of the node's peer certificate in Unix time, or 0 without peer TLS.",
	}, func() float64 {
		if peer.Load() == nil {
			return 0
		}
		// Check the files here too, because a stable cluster has no handshakes.
		cert, _ := peer.Load().getCertificate(nil)
		return float64(cert.Leaf.NotAfter.Unix())
	})
	return &Metrics{
		expires: f.NewGauge(prometheus.GaugeOpts{
			Name: "felix_tls_certificate_expiry_timestamp_seconds",
			Help: "Expiry of the Kafka and native listeners' certificate in Unix time, or 0 without TLS.",
		}),
		peer: peer,
		reloads: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_tls_certificate_reloads_total", Help: "Certificates reloaded after their files changed.",
		}),
		failures: f.NewCounter(prometheus.CounterOpts{
			Name: "felix_tls_certificate_reload_failures_total",
			Help: "Failed certificate reloads. The previous certificate stays in use.",
		}),
	}
}

// Watch modifies conf to reload its single certificate whenever certFile or keyFile changes. The returned function
// reloads it immediately.
func Watch(conf *tls.Config, certFile, keyFile string, m *Metrics, logger *zap.Logger, now func() time.Time) func() {
	f := &reloader{certFile: certFile, keyFile: keyFile, metrics: m, logger: logger, now: now}
	f.setCurrent(&conf.Certificates[0])
	f.lastCheck.Store(f.now().UnixNano())
	// If Certificates stayed set, crypto/tls would skip GetCertificate for clients that send no SNI.
	conf.Certificates, conf.GetCertificate = nil, f.getCertificate
	return f.reload
}

// reload loads the files even if their size and modification time are unchanged.
func (f *reloader) reload() {
	f.checking.Lock()
	defer f.checking.Unlock()
	f.cert, f.key = nil, nil
	f.reloadIfChanged()
}

func (f *reloader) setCurrent(pair *tls.Certificate) {
	f.current.Store(pair)
	f.metrics.expires.Set(float64(pair.Leaf.NotAfter.Unix()))
}

// getCertificate implements tls.Config.GetCertificate.
func (f *reloader) getCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	if now := f.now().UnixNano(); now-f.lastCheck.Load() >= int64(reloadInterval) &&
		f.checking.TryLock() {
		f.lastCheck.Store(now)
		f.reloadIfChanged()
		f.checking.Unlock()
	}
	return f.current.Load(), nil
}

// reloadIfChanged loads the certificate if either file changed since the last call.
func (f *reloader) reloadIfChanged() {
	// Stat before reading, so that the next check notices a change made during the read.
	cert, err1 := os.Stat(f.certFile)
	key, err2 := os.Stat(f.keyFile)
	if sameFile(cert, f.cert) && sameFile(key, f.key) {
		return
	}
	f.cert, f.key = cert, key
	pair, err := tls.Certificate{}, errors.Join(err1, err2)
	if err == nil {
		pair, err = keypair.Load(f.certFile, f.keyFile)
	}
	if err == nil && pair.Leaf.Equal(f.current.Load().Leaf) {
		return // the certificate itself is unchanged
	}
	if now := f.now(); err == nil && (now.After(pair.Leaf.NotAfter) || now.Before(pair.Leaf.NotBefore)) {
		err = fmt.Errorf("certificate is only valid from %v to %v", pair.Leaf.NotBefore, pair.Leaf.NotAfter)
	}
	if err == nil && f.verify != nil {
		err = f.verify(&pair)
	}
	if err != nil {
		f.metrics.failures.Inc()
		f.logger.Error("certificate reload failed; keeping the previous certificate", zap.String("tls_cert", f.certFile),
			zap.Time("expires", f.current.Load().Leaf.NotAfter), zap.Error(err))
		return
	}
	f.setCurrent(&pair)
	f.metrics.reloads.Inc()
	f.logger.Info("certificate reloaded", zap.String("tls_cert", f.certFile), zap.Time("expires", pair.Leaf.NotAfter))
}

// sameFile reports whether a and b describe the same unmodified file. Two missing (nil) files are the same.
func sameFile(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}
