package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
)

// Trust holds the CAs in a file, and reloads them when it changes. Like a certificate, the file is checked at most
// once per reloadInterval, and an invalid one is logged once and ignored. It is safe for concurrent use.
type Trust struct {
	file    string
	logger  *zap.Logger
	now     func() time.Time
	metrics *Metrics
	verify  func(*x509.CertPool) error // optional check of new CAs

	current   atomic.Pointer[x509.CertPool]
	checking  sync.Mutex   // held while one handshake checks the file; the others use current
	lastCheck atomic.Int64 // Unix nanoseconds
	info      os.FileInfo  // file state at the last load; guarded by checking
}

// newTrust returns a Trust for file, from which pool was loaded.
func newTrust(file string, pool *x509.CertPool, m *Metrics, logger *zap.Logger, now func() time.Time) *Trust {
	t := &Trust{file: file, metrics: m, logger: logger, now: now}
	t.current.Store(pool)
	t.lastCheck.Store(now().UnixNano())
	return t
}

func loadPool(file string) (*x509.CertPool, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s contains no certificate", file)
	}
	return pool, nil
}

// Pool returns the current CAs.
func (t *Trust) Pool() *x509.CertPool {
	now := t.now().UnixNano()
	if now-t.lastCheck.Load() >= int64(reloadInterval) && t.checking.TryLock() {
		t.lastCheck.Store(now)
		if info, _ := os.Stat(t.file); !sameFile(info, t.info) {
			t.reloadLocked()
		}
		t.checking.Unlock()
	}
	return t.current.Load()
}

// Require makes conf require a client certificate from one of the current CAs. crypto/tls also checks a resumed
// session against them, so a session ticket does not outlive its CA.
func (t *Trust) Require(conf *tls.Config) {
	conf.ClientCAs, conf.ClientAuth = t.current.Load(), tls.RequireAndVerifyClientCert
	base := conf.Clone()
	base.GetConfigForClient = nil
	conf.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		current := base.Clone()
		current.ClientCAs = t.Pool()
		return current, nil
	}
}

// reload loads the file even if its size and modification time are unchanged.
func (t *Trust) reload() {
	t.checking.Lock()
	defer t.checking.Unlock()
	t.reloadLocked()
}

func (t *Trust) reloadLocked() {
	// Stat before reading, so that the next check notices a change made during the read.
	t.info, _ = os.Stat(t.file) // loadPool reports the error
	pool, err := loadPool(t.file)
	if err == nil && pool.Equal(t.current.Load()) {
		return
	}
	if err == nil && t.verify != nil {
		err = t.verify(pool)
	}
	if err != nil {
		t.metrics.failures.Inc()
		t.logger.Error("CA reload failed; keeping the previous CAs", zap.String("ca_file", t.file), zap.Error(err))
		return
	}
	t.current.Store(pool)
	t.metrics.reloads.Inc()
	t.logger.Info("CA reloaded", zap.String("ca_file", t.file))
}
