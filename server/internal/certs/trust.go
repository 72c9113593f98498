package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/textfile"
)

// Trust holds the CAs in a file, and reloads them when it changes. Like a certificate, the file is checked at most
// once per reloadInterval, and an invalid one is logged once and ignored. It is safe for concurrent use.
type Trust struct {
	file   string
	store  *Store
	verify func(*x509.CertPool) error // optional check of new CAs

	current   atomic.Pointer[x509.CertPool]
	checking  sync.Mutex   // held while one handshake checks the file; the others use current
	lastCheck atomic.Int64 // Unix nanoseconds

	// These are guarded by checking.
	info     os.FileInfo // file state at the last load
	rejected error       // why the file is not in use
}

// newTrust returns a Trust for file, from which pool was loaded.
func (s *Store) newTrust(file string, pool *x509.CertPool) *Trust {
	t := &Trust{file: file, store: s}
	t.current.Store(pool)
	t.lastCheck.Store(s.now().UnixNano())
	return t
}

func loadPool(file string) (*x509.CertPool, error) {
	text, err := textfile.Read(file)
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
	now := t.store.now().UnixNano()
	if now-t.lastCheck.Load() >= int64(reloadInterval) && t.checking.TryLock() {
		t.lastCheck.Store(now)
		t.reloadIfChanged()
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
	t.info = nil
	t.reloadIfChanged()
}

// refresh is like reloader.refresh.
func (t *Trust) refresh() error {
	t.checking.Lock()
	defer t.checking.Unlock()
	t.reloadIfChanged()
	return t.rejected
}

// reloadIfChanged is like reloader.reloadIfChanged.
func (t *Trust) reloadIfChanged() {
	// Stat before reading, so that the next check notices a change made during the read.
	info, _ := os.Stat(t.file) // load reports the error
	changed := !sameFile(info, t.info)
	if !changed && t.rejected == nil {
		return
	}
	t.info = info
	if t.rejected = t.load(); t.rejected != nil && changed {
		t.store.failures.Inc()
		t.store.logger.Error("CA reload failed; keeping the previous CAs", zap.String("ca_file", t.file),
			zap.Error(t.rejected))
	}
}

func (t *Trust) load() error {
	pool, err := loadPool(t.file)
	if err != nil || pool.Equal(t.current.Load()) {
		return err
	}
	if t.verify != nil {
		if err := t.verify(pool); err != nil {
			return err
		}
	}
	t.current.Store(pool)
	t.store.reloads.Inc()
	t.store.logger.Info("CA reloaded", zap.String("ca_file", t.file))
	return nil
}
