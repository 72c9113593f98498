package idp

import (
	"cmp"
	"context"
	"crypto"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/felixlog/felix/metadata"
)

const (
	minFetchInterval = 30 * time.Second
	keyRefreshAge    = 10 * time.Minute // limits how long a key stays valid after the provider has removed it
	maxKeyAge        = 24 * time.Hour   // the same limit while the provider is unreachable
	maxKeys          = 32
	maxKeyBytes      = 16 << 10
	maxRSABits       = 8192 // limits the CPU time that a tenant's keys cost for each token
	// maxWaiters limits the connections that one slow provider can occupy.
	maxWaiters   = 64
	maxProviders = 1024
)

// keySet holds the keys of one provider.
type keySet struct {
	keys               []crypto.PublicKey
	fetched, attempted time.Time
	err                error // of the last attempt
}

// provider is the cached state of one provider. Verifier.mu guards it.
type provider struct {
	keySet
	fetching chan struct{} // closed when the request in flight ends; nil if there is none
	waiters  int
	lastUse  uint64 // the value of Verifier.uses
}

// providerID includes the source of the keys, so that a tenant cannot supply the keys for another tenant's issuer.
type providerID struct{ url, discoveryURL, keysURL string }

// keysOf returns an issuer's keys, after trying to replace them if they have reached maxAge. Concurrent calls share one
// request. They wait for it only if there are no usable keys, or if maxAge is 0.
func (v *Verifier) keysOf(ctx context.Context, issuer *metadata.Issuer, maxAge time.Duration) keySet {
	v.mu.Lock()
	defer v.mu.Unlock()
	p := v.providerLocked(issuer)
	age := v.now().Sub(p.fetched)
	switch usable := maxAge > 0 && age <= maxKeyAge; {
	case age < maxAge, v.now().Sub(p.attempted) < minFetchInterval:
	case p.fetching == nil:
		v.fetchLocked(ctx, issuer, p)
	case usable:
	case p.waiters >= maxWaiters || !v.awaitFetchLocked(ctx, p):
		return keySet{err: ErrUnreachable}
	}
	return p.keySet
}

// providerLocked returns the entry of an issuer in an LRU cache. The metadata does not limit the size of the cache,
// because entries outlive their issuers. The keys of an evicted provider are fetched again when they are needed.
func (v *Verifier) providerLocked(issuer *metadata.Issuer) *provider {
	id := providerID{issuer.URL, issuer.DiscoveryURL, issuer.KeysURL}
	p := v.providers[id]
	if p == nil {
		if len(v.providers) >= maxProviders {
			v.evictLocked()
		}
		p = new(provider)
		v.providers[id] = p
	}
	v.uses++
	p.lastUse = v.uses
	return p
}

// evictLocked removes the least recently used provider. Calls that are waiting for its keys still receive them.
func (v *Verifier) evictLocked() {
	oldest, lastUse := providerID{}, v.uses
	for id, p := range v.providers {
		if p.lastUse <= lastUse {
			oldest, lastUse = id, p.lastUse
		}
	}
	delete(v.providers, oldest)
}

// fetchLocked replaces the keys of p. It releases v.mu during the request.
func (v *Verifier) fetchLocked(ctx context.Context, issuer *metadata.Issuer, p *provider) {
	p.fetching = make(chan struct{})
	v.mu.Unlock()
	// A client that disconnects must not cause a cached failure.
	keys, err := v.fetchKeys(context.WithoutCancel(ctx), issuer)
	v.mu.Lock()
	if p.attempted, p.err = v.now(), err; err == nil {
		p.keys, p.fetched = keys, p.attempted
	} else if p.attempted.Sub(p.fetched) > maxKeyAge {
		p.keys = nil
	}
	close(p.fetching)
	p.fetching = nil
}

// awaitFetchLocked releases v.mu while it waits for the request in flight. It returns false if ctx ends first.
func (v *Verifier) awaitFetchLocked(ctx context.Context, p *provider) (ended bool) {
	done := p.fetching
	p.waiters++
	v.mu.Unlock()
	select {
	case <-done:
		ended = true
	case <-ctx.Done():
	}
	v.mu.Lock()
	p.waiters--
	return ended
}

func (v *Verifier) fetchKeys(ctx context.Context, issuer *metadata.Issuer) (keys []crypto.PublicKey, err error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	opts, target := v.optionsFor(issuer), issuer.KeysURL
	if target == "" {
		var doc struct {
			Issuer  string `json:"issuer"`
			KeysURL string `json:"jwks_uri"`
		}
		if err := opts.get(ctx, discoveryURL(issuer), &doc); err != nil {
			return nil, err
		}
		if target = doc.KeysURL; doc.Issuer != issuer.URL {
			return nil, fmt.Errorf("the discovery document names another issuer, %.128q", doc.Issuer)
		}
	}
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := opts.get(ctx, target, &set); err != nil {
		return nil, err
	}
	for _, text := range set.Keys[:min(len(set.Keys), maxKeys)] {
		var k jose.JSONWebKey // keys of unknown types are skipped (RFC 7517, section 5)
		// Anyone could sign with a private or symmetric key that has been published.
		if len(text) > maxKeyBytes || k.UnmarshalJSON(text) != nil || !k.IsPublic() || k.Use == "enc" {
			continue
		}
		if key, isRSA := k.Key.(*rsa.PublicKey); !isRSA || key.N.BitLen() <= maxRSABits {
			keys = append(keys, k.Key)
		}
	}
	return keys, nil
}

func discoveryURL(i *metadata.Issuer) string {
	return cmp.Or(i.DiscoveryURL, strings.TrimSuffix(i.URL, "/")+"/.well-known/openid-configuration")
}
