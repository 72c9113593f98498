package idp

import (
	"cmp"
	"context"
	"crypto"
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
	maxKeySets       = 256
)

// keySet is the cached state of one provider.
type keySet struct {
	keys               []crypto.PublicKey
	fetched, attempted time.Time
	err                error // of the last attempt
}

// keysOf returns an issuer's keys, after trying to replace them if they have reached maxAge. Concurrent calls share one
// request.
func (v *Verifier) keysOf(ctx context.Context, issuer *metadata.Issuer, maxAge time.Duration) keySet {
	id := fmt.Sprintf("%q %q %q", issuer.URL, issuer.DiscoveryURL, issuer.KeysURL)
	if set := v.cached(id); v.now().Sub(set.fetched) < maxAge {
		return set
	}
	result, _, _ := v.fetches.Do(id, func() (any, error) {
		set := v.cached(id)
		if v.now().Sub(set.attempted) < minFetchInterval {
			return set, nil
		}
		// A client that disconnects must not cause a cached failure.
		keys, err := v.fetchKeys(context.WithoutCancel(ctx), issuer)
		if set.attempted, set.err = v.now(), err; err == nil {
			set.keys, set.fetched = keys, set.attempted
		} else if set.attempted.Sub(set.fetched) > maxKeyAge {
			set.keys = nil
		}
		v.store(id, set)
		return set, nil
	})
	set, _ := result.(keySet)
	return set
}

func (v *Verifier) cached(id string) keySet {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.keys[id]
}

// store caches set, and evicts a random entry if the cache is full.
func (v *Verifier) store(id string, set keySet) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for other := range v.keys {
		if len(v.keys) >= maxKeySets {
			delete(v.keys, other)
		}
	}
	v.keys[id] = set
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
		if len(text) <= maxKeyBytes && k.UnmarshalJSON(text) == nil && k.IsPublic() && k.Use != "enc" {
			keys = append(keys, k.Key)
		}
	}
	return keys, nil
}

func discoveryURL(i *metadata.Issuer) string {
	return cmp.Or(i.DiscoveryURL, strings.TrimSuffix(i.URL, "/")+"/.well-known/openid-configuration")
}
