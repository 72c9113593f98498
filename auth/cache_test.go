package auth

import (
	"fmt"
	"testing"
	"time"
)

// A cached token is rejected once it expires, its key or tenant is removed, or its principal is revoked.
func TestCachedTokenIsRevalidated(t *testing.T) {
	signer, other := newSigner(t, "k1", 1), newSigner(t, "k2", 2)
	token := mint(t, validClaims(t), signer)
	now := start
	keys := &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}, "t3": {signer.Key()}}}
	v, err := NewVerifier(VerifierOptions{
		Audience: AudienceBroker, Keys: keys, Now: func() time.Time { return now },
	})
	if err != nil {
		t.Fatal(err)
	}
	check := func(name string, want Reason) {
		t.Helper()
		if id, err := v.Verify(t.Context(), "t1", token); ReasonOf(err) != want || (id == nil) != (err != nil) {
			t.Errorf("%s: got %v, want %v", name, DetailOf(err), want)
		}
	}
	check("first", ReasonNone)
	check("again", ReasonNone)
	keys.keys["t1"] = []Key{other.Key(), signer.Key()}
	check("the key is still published", ReasonNone)
	keys.keys["t1"] = []Key{other.Key()}
	check("the key is retired", ReasonSignature)
	keys.keys["t1"] = []Key{signer.Key()}
	check("the key is restored", ReasonNone)
	if _, err := v.Verify(t.Context(), "t2", token); ReasonOf(err) != ReasonUnknownTenant {
		t.Errorf("another tenant: got %v", DetailOf(err))
	}
	if _, err := v.Verify(t.Context(), "t3", token); ReasonOf(err) != ReasonTenant {
		t.Errorf("another tenant with the same key: got %v", DetailOf(err))
	}
	delete(keys.keys, "t1")
	check("the tenant is deleted", ReasonUnknownTenant)
	keys.keys["t1"] = []Key{signer.Key()}
	now = start.Add(15*time.Minute + 59*time.Second)
	check("expired, within the leeway", ReasonNone)
	now = start.Add(16 * time.Minute)
	check("expired", ReasonExpired)
}

func TestTokenCacheIsBounded(t *testing.T) {
	signer, now := newSigner(t, "k1", 1), start
	v := newVerifier(t, AudienceBroker, &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}}}, &now)
	v.cache = newTokenCache(64 << 10)
	var first string
	for i := range 200 {
		c := validClaims(t)
		c.Principal = fmt.Sprintf("p:%d", i)
		token := mint(t, c, signer)
		if i == 0 {
			first = token
		}
		for _, tok := range []string{token, first} {
			if _, err := v.Verify(t.Context(), "t1", tok); err != nil {
				t.Fatal(err)
			}
		}
		total := 0
		for _, generation := range []map[[32]byte]cacheEntry{v.cache.young, v.cache.old} {
			for _, e := range generation {
				total += entrySize(e)
			}
		}
		if total > 64<<10 || v.cache.bytes > 32<<10 {
			t.Fatalf("after %d tokens the cache holds %d bytes", i, total)
		}
	}
	if _, ok := v.cache.get(cacheKey(first), now); !ok {
		t.Error("a frequently used token was evicted")
	}
	v.cache = newTokenCache(-1)
	if _, err := v.Verify(t.Context(), "t1", first); err != nil {
		t.Fatal(err)
	}
	if _, ok := v.cache.get(cacheKey(first), now); ok {
		t.Error("a disabled cache returned an entry")
	}
}

func TestCachedTenantKnowsOnlyTokensThatAreStillValid(t *testing.T) {
	signer, now := newSigner(t, "k1", 1), start
	keys := &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}}}
	v := newVerifier(t, AudienceBroker, keys, &now)
	token := mint(t, validClaims(t), signer)
	if got := v.CachedTenant(token); got != "" {
		t.Errorf("before the verification: got %q", got)
	}
	if _, err := v.Verify(t.Context(), "t1", token); err != nil || v.CachedTenant(token) != "t1" {
		t.Errorf("after the verification: got %q, %v", v.CachedTenant(token), err)
	}
	keys.keys["t1"] = []Key{newSigner(t, "k2", 2).Key()}
	if _, err := v.Verify(t.Context(), "t1", token); ReasonOf(err) != ReasonSignature || v.CachedTenant(token) != "" {
		t.Errorf("after a rejection: got %q, %+v", v.CachedTenant(token), err)
	}
}

func TestTokenCacheEvictsTheLeastRecentlyUsedTokens(t *testing.T) {
	entry := cacheEntry{identity: &Identity{Expires: start.Add(time.Hour)}}
	cache := newTokenCache(10 * entrySize(entry))
	cache.put(cacheKey("idle"), entry)
	cache.put(cacheKey("busy"), entry)
	for i := range 20 {
		cache.put(cacheKey(fmt.Sprint(i)), entry)
		if _, ok := cache.get(cacheKey("busy"), start); !ok {
			t.Fatalf("a token in use was evicted after %d others", i+1)
		}
	}
	if _, ok := cache.get(cacheKey("idle"), start); ok {
		t.Error("an idle token is still cached")
	}
	if _, ok := cache.get(cacheKey("17"), start); !ok {
		t.Error("a recent token was evicted")
	}
}

func BenchmarkVerifyCached(b *testing.B) {
	signer, now := newSigner(b, "k1", 1), start
	v := newVerifier(b, AudienceBroker, &fixedKeys{keys: map[string][]Key{"t1": {signer.Key()}}}, &now)
	token := mint(b, validClaims(b), signer)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := v.Verify(b.Context(), "t1", token); err != nil {
			b.Fatal(err)
		}
	}
}

// A cached identity must not be reused for a recreated tenant, even if the tenant has the same key.
func TestIdentityTracksTenantIncarnation(t *testing.T) {
	signer := newSigner(t, "k1", 1)
	key := signer.Key()
	key.Incarnation = 5
	keys := &fixedKeys{keys: map[string][]Key{"t1": {key}}}
	now := start
	v := newVerifier(t, AudienceBroker, keys, &now)
	token := mint(t, validClaims(t), signer)
	for _, incarnation := range []uint64{5, 9, 9} {
		keys.keys["t1"][0].Incarnation = incarnation
		for range 2 { // a cache miss, then a hit
			id, err := v.Verify(t.Context(), "t1", token)
			if err != nil || id.Incarnation != incarnation {
				t.Errorf("got %+v, %v, want incarnation %d", id, err, incarnation)
			}
		}
	}
}
