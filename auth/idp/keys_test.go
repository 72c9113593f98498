package idp

import (
	"crypto/ed25519"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/felixlog/felix/metadata"
)

// keyServer serves one usable key at every path. Requests for /slow wait for release.
type keyServer struct {
	*Verifier
	url              string
	arrived, release chan struct{}
	elapsed          atomic.Int64
}

func newKeyServer(t *testing.T) *keyServer {
	s := &keyServer{arrived: make(chan struct{}, 1), release: make(chan struct{})}
	huge := &rsa.PublicKey{N: new(big.Int).Lsh(big.NewInt(1), maxRSABits), E: 65537}
	keys := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: huge}, {Key: ed25519.NewKeyFromSeed(make([]byte, 32)).Public()}}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			s.arrived <- struct{}{}
			<-s.release
		}
		_ = json.NewEncoder(w).Encode(keys)
	}))
	t.Cleanup(server.Close)
	s.url = server.URL
	s.Verifier = NewVerifier(Options{}, func() time.Time { return time.Unix(1e9, s.elapsed.Load()) })
	return s
}

func (s *keyServer) keysAt(t *testing.T, path string) keySet {
	return s.keysOf(t.Context(), &metadata.Issuer{URL: "https://idp.example", KeysURL: s.url + path}, keyRefreshAge)
}

func TestSlowProviderDelaysOnlyALimitedNumberOfItsOwnClients(t *testing.T) {
	s := newKeyServer(t)
	results := make(chan keySet, maxWaiters+2)
	for range cap(results) {
		go func() { results <- s.keysAt(t, "/slow") }()
	}
	<-s.arrived
	if set := <-results; !errors.Is(set.err, ErrUnreachable) {
		t.Errorf("beyond the limit: %+v", set)
	}
	if set := s.keysAt(t, "/other"); len(set.keys) != 1 {
		t.Errorf("another provider: %+v", set)
	}
	s.release <- struct{}{}
	for range maxWaiters + 1 {
		if set := <-results; len(set.keys) != 1 {
			t.Errorf("after waiting: %+v", set)
		}
	}

	s.elapsed.Add(int64(keyRefreshAge))
	var wg sync.WaitGroup
	wg.Go(func() { s.keysAt(t, "/slow") })
	<-s.arrived
	if set := s.keysAt(t, "/slow"); len(set.keys) != 1 || set.err != nil {
		t.Errorf("during a refresh: %+v", set)
	}
	s.release <- struct{}{}
	wg.Wait()
}

func TestIssuerChurnEvictsOnlyTheLeastRecentlyUsedProviders(t *testing.T) {
	s := newKeyServer(t)
	fetched := s.keysAt(t, "/busy").fetched
	s.elapsed.Add(int64(time.Minute))
	for i := range 2 * maxProviders {
		s.keysOf(t.Context(), &metadata.Issuer{URL: fmt.Sprint("invalid-", i)}, keyRefreshAge)
		if i%(maxProviders/2) == 0 && !s.keysAt(t, "/busy").fetched.Equal(fetched) {
			t.Fatalf("a provider in use was evicted after %d others", i)
		}
	}
	if len(s.providers) != maxProviders {
		t.Errorf("%d providers are cached, want %d", len(s.providers), maxProviders)
	}
}
