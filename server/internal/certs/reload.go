package certs

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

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
	caFiles           []string // may hold the certificate's issuers
	store             *Store
	verify            func(*tls.Certificate) error // optional check of a new certificate

	current   atomic.Pointer[tls.Certificate]
	checking  sync.Mutex   // held while one handshake checks the files; the others use current
	lastCheck atomic.Int64 // Unix nanoseconds

	// These are guarded by checking.
	cert, key os.FileInfo // file state at the last load
	rejected  error       // why the files are not in use
}

// reload loads the files even if their size and modification time are unchanged.
func (f *reloader) reload() {
	f.checking.Lock()
	defer f.checking.Unlock()
	f.cert, f.key = nil, nil
	f.reloadIfChanged()
}

// refresh loads the files if they have changed, and returns the reason why they are not in use, or nil.
func (f *reloader) refresh() error {
	f.checking.Lock()
	defer f.checking.Unlock()
	f.reloadIfChanged()
	return f.rejected
}

// getCertificate implements tls.Config.GetCertificate.
func (f *reloader) getCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	if now := f.store.now().UnixNano(); now-f.lastCheck.Load() >= int64(reloadInterval) &&
		f.checking.TryLock() {
		f.lastCheck.Store(now)
		f.reloadIfChanged()
		f.checking.Unlock()
	}
	return f.current.Load(), nil
}

// reloadIfChanged loads the certificate if either file changed since the last call. It also retries rejected files,
// which become usable when their validity begins, their CA is installed or their owner is corrected.
func (f *reloader) reloadIfChanged() {
	// Stat before reading, so that the next check notices a change made during the read.
	cert, _ := os.Stat(f.certFile) // load reports the errors
	key, _ := os.Stat(f.keyFile)
	changed := !sameFile(cert, f.cert) || !sameFile(key, f.key)
	if !changed && f.rejected == nil {
		return
	}
	f.cert, f.key = cert, key
	if f.rejected = f.load(); f.rejected != nil && changed {
		f.store.failures.Inc()
		f.store.logger.Error("certificate reload failed; keeping the previous certificate",
			zap.String("tls_cert", f.certFile), zap.Time("expires", f.current.Load().Leaf.NotAfter), zap.Error(f.rejected))
	}
}

func (f *reloader) load() error {
	pair, err := keypair.Load(f.certFile, f.keyFile)
	if err != nil {
		return err
	}
	// Compare the whole chain, because an intermediate CA can be renewed by itself.
	if slices.EqualFunc(pair.Certificate, f.current.Load().Certificate, bytes.Equal) {
		return nil
	}
	if now := f.store.now(); now.After(pair.Leaf.NotAfter) || now.Before(pair.Leaf.NotBefore) {
		return fmt.Errorf("certificate is only valid from %v to %v", pair.Leaf.NotBefore, pair.Leaf.NotAfter)
	}
	if f.verify != nil {
		if err := f.verify(&pair); err != nil {
			return err
		}
	}
	f.current.Store(&pair)
	f.store.reloads.Inc()
	f.store.logger.Info("certificate reloaded", zap.String("tls_cert", f.certFile),
		zap.Time("expires", pair.Leaf.NotAfter))
	return nil
}

// sameFile reports whether a and b describe the same unmodified file. Two missing (nil) files are the same.
func sameFile(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}
