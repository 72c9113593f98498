package idp

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// keyServer is a provider, with a Verifier on a fake clock. It serves its discovery document at the standard path, and
// its keys at every other path. Requests for /slow wait for release.
type keyServer struct {
	*Verifier
	url              string
	issuer           *metadata.Issuer
	key              *ecdsa.PrivateKey // published at the start
	published        atomic.Pointer[[]any]
	status           atomic.Int64
	requests         atomic.Int64
	arrived, release chan struct{}
	elapsed          atomic.Int64
}

// start is the initial time of a keyServer, in Unix seconds.
const start = 1_000_000_000

func newKeyServer(t *testing.T) *keyServer {
	s := &keyServer{key: newKey(t), arrived: make(chan struct{}, 1), release: make(chan struct{})}
	s.publish(publicJWK(s.key))
	s.status.Store(http.StatusOK)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		if r.URL.Path == "/slow" {
			s.arrived <- struct{}{}
			<-s.release
		}
		doc := map[string]any{"keys": s.published.Load()}
		if r.URL.Path == "/.well-known/openid-configuration" {
			doc = map[string]any{"issuer": "http://" + r.Host, "jwks_uri": "http://" + r.Host + "/keys"}
		}
		w.Header().Set("Location", "/moved") // for a status that redirects
		w.WriteHeader(int(s.status.Load()))
		_ = json.NewEncoder(w).Encode(doc)
	}))
	t.Cleanup(server.Close)
	t.Cleanup(func() { close(s.release) })
	s.url = server.URL
	s.issuer = &metadata.Issuer{
		URL: "https://idp.example", KeysURL: s.url + "/keys", Audiences: []string{"felix"}, SubjectClaim: "sub",
	}
	s.Verifier = NewVerifier(Options{}, func() time.Time { return time.Unix(start, s.elapsed.Load()) })
	return s
}

func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	testutil.Must(t, err)
	return key
}

func publicJWK(key crypto.Signer) jose.JSONWebKey { return jose.JSONWebKey{Key: key.Public()} }

func (s *keyServer) publish(keys ...any) { s.published.Store(&keys) }

// claims returns the claims of a valid token of s.issuer, with the given changes. A nil value removes a claim.
func (s *keyServer) claims(changes jwt.MapClaims) jwt.MapClaims {
	now := s.now().Unix()
	claims := jwt.MapClaims{"iss": s.issuer.URL, "aud": "felix", "sub": "alice", "iat": now, "exp": now + 3600}
	maps.Copy(claims, changes)
	maps.DeleteFunc(claims, func(_ string, value any) bool { return value == nil })
	return claims
}

func sign(t *testing.T, method jwt.SigningMethod, key any, claims jwt.MapClaims) string {
	t.Helper()
	token, err := jwt.NewWithClaims(method, claims).SignedString(key)
	testutil.Must(t, err)
	return token
}

// verifySignedBy verifies a token with valid claims.
func (s *keyServer) verifySignedBy(t *testing.T, key *ecdsa.PrivateKey) error {
	t.Helper()
	_, err := s.Verify(t.Context(), s.issuer, sign(t, jwt.SigningMethodES256, key, s.claims(nil)))
	return err
}

// badSignature is in the error for a token that no key verifies.
const badSignature = "failed to verify signature"

// expectError checks that err contains want, or that it is nil if want is empty.
func expectError(t *testing.T, desc string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got the error %v, want %q", desc, err, want)
	}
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

func TestRemovedKeyIsValidForTenMinutes(t *testing.T) {
	s := newKeyServer(t)
	testutil.Must(t, s.verifySignedBy(t, s.key))
	s.publish()
	s.elapsed.Store(int64(10*time.Minute - time.Second))
	expectError(t, "a second earlier", s.verifySignedBy(t, s.key), "")
	s.elapsed.Store(int64(10 * time.Minute))
	expectError(t, "after ten minutes", s.verifySignedBy(t, s.key), badSignature)
}

func TestUnknownKeyCausesAtMostOneRequestIn30Seconds(t *testing.T) {
	s, next := newKeyServer(t), newKey(t)
	testutil.Must(t, s.verifySignedBy(t, s.key))
	s.publish(publicJWK(next))
	s.elapsed.Store(int64(29 * time.Second))
	expectError(t, "after 29 seconds", s.verifySignedBy(t, next), badSignature)
	s.elapsed.Store(int64(30 * time.Second))
	expectError(t, "after 30 seconds", s.verifySignedBy(t, next), "")
	if got := s.requests.Load(); got != 2 {
		t.Errorf("got %d requests, want 2", got)
	}
}

func TestKeysAreValidForADayWhileTheProviderIsUnreachable(t *testing.T) {
	s := newKeyServer(t)
	testutil.Must(t, s.verifySignedBy(t, s.key))
	s.status.Store(http.StatusServiceUnavailable)
	s.elapsed.Store(int64(24 * time.Hour))
	expectError(t, "after a day", s.verifySignedBy(t, s.key), "")
	s.elapsed.Add(int64(time.Minute))
	if err := s.verifySignedBy(t, s.key); !errors.Is(err, ErrUnreachable) {
		t.Errorf("a minute later: got %v, want ErrUnreachable", err)
	}
}

func TestTokenWithANewKeyWaitsForTheRequestInFlight(t *testing.T) {
	s, next := newKeyServer(t), newKey(t)
	s.issuer.KeysURL = s.url + "/slow"
	results := make(chan error, 2)
	verify := func(key *ecdsa.PrivateKey) { results <- s.verifySignedBy(t, key) }
	go verify(s.key)
	<-s.arrived
	s.release <- struct{}{}
	testutil.Must(t, <-results)

	s.publish(publicJWK(next))
	s.elapsed.Store(int64(time.Minute))
	go verify(next)
	<-s.arrived
	go verify(next)
	testutil.Eventually(t, "the second call waits or returns", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.providerLocked(s.issuer).waiters > 0 || len(results) > 0
	})
	s.release <- struct{}{}
	testutil.Must(t, errors.Join(<-results, <-results))
}

func TestClientThatDisconnectsCausesNoCachedFailure(t *testing.T) {
	s := newKeyServer(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	s.keysOf(ctx, s.issuer, keyRefreshAge)
	expectError(t, "the next client", s.verifySignedBy(t, s.key), "")
}

func TestTenantCannotSupplyTheKeysOfAnotherTenantsIssuer(t *testing.T) {
	victim, attacker := newKeyServer(t), newKeyServer(t)
	attacker.Verifier = victim.Verifier // their issuers differ only in the URL of the keys
	expectError(t, "in the attacker's tenant", attacker.verifySignedBy(t, attacker.key), "")
	expectError(t, "in the victim's tenant", victim.verifySignedBy(t, attacker.key), badSignature)
}

// OpenID Connect Discovery 1.0, section 4.3.
func TestDiscoveryDocumentMustNameTheIssuer(t *testing.T) {
	s := newKeyServer(t)
	s.issuer.URL, s.issuer.KeysURL = s.url, ""
	expectError(t, "its own document", s.verifySignedBy(t, s.key), "")
	s.issuer.URL, s.issuer.DiscoveryURL = "https://idp.example", s.url+"/.well-known/openid-configuration"
	expectError(t, "another issuer's document", s.verifySignedBy(t, s.key), "names another issuer")
}

func TestOnlyPublicSigningKeysOfALimitedSizeAreKept(t *testing.T) {
	key := newKey(t)
	rsaKey := func(bits uint) jose.JSONWebKey {
		return jose.JSONWebKey{Key: &rsa.PublicKey{N: new(big.Int).Lsh(big.NewInt(1), bits-1), E: 65537}}
	}
	for _, tt := range []struct {
		name      string
		published []any
		want      int
	}{
		{"for_signatures", []any{jose.JSONWebKey{Key: key.Public(), Use: "sig"}}, 1},
		{"for_encryption", []any{jose.JSONWebKey{Key: key.Public(), Use: "enc"}}, 0},
		{"private", []any{jose.JSONWebKey{Key: key}}, 0},
		{"symmetric", []any{jose.JSONWebKey{Key: []byte("secret")}}, 0},
		{"after_an_unknown_type", []any{map[string]string{"kty": "new"}, publicJWK(key)}, 1},
		{"too_long", []any{jose.JSONWebKey{Key: key.Public(), KeyID: strings.Repeat("k", maxKeyBytes)}}, 0},
		{"rsa", []any{rsaKey(4096)}, 1},
		{"rsa_too_large", []any{rsaKey(maxRSABits + 1)}, 0},
		{"too_many", slices.Repeat([]any{publicJWK(key)}, maxKeys+1), maxKeys},
	} {
		s := newKeyServer(t)
		s.publish(tt.published...)
		if set := s.keysAt(t, "/keys"); len(set.keys) != tt.want || set.err != nil {
			t.Errorf("%s: got %d keys and %v, want %d", tt.name, len(set.keys), set.err, tt.want)
		}
	}
}
