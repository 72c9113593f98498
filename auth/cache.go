package auth

import (
	"crypto/ed25519"
	"crypto/sha256"
	"sync"
	"time"
)

// tokenCache caches verified tokens within a memory limit. It approximates LRU with two generations: when the young
// generation reaches half the limit it replaces the old one, and a hit in the old generation promotes the entry.
type tokenCache struct {
	halfBytes int // 0 disables the cache

	mu         sync.Mutex
	young, old map[[sha256.Size]byte]cacheEntry
	bytes      int // size of the young generation
}

func newTokenCache(maxBytes int) *tokenCache {
	return &tokenCache{halfBytes: max(maxBytes, 0) / 2, young: map[[sha256.Size]byte]cacheEntry{}}
}

// entrySize estimates the bytes used by a cache entry, including its compiled permissions.
func entrySize(c cacheEntry) int {
	const fixed, perPermission = 1 << 10, 384
	return fixed + len(c.identity.Token) + perPermission*len(c.identity.Grants.Permissions())
}

// get returns the entry for id unless its token has expired. It does not apply Leeway, so a token within the leeway
// is verified again.
func (t *tokenCache) get(id [sha256.Size]byte, now time.Time) (cacheEntry, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, ok := t.young[id]
	if !ok {
		if c, ok = t.old[id]; ok {
			delete(t.old, id)
			t.putLocked(id, c)
		}
	}
	if !ok || !now.Before(c.identity.Expires) {
		return cacheEntry{}, false
	}
	return c, true
}

func (t *tokenCache) put(id [sha256.Size]byte, c cacheEntry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.putLocked(id, c)
}

func (t *tokenCache) putLocked(id [sha256.Size]byte, c cacheEntry) {
	cost := entrySize(c)
	if cost > t.halfBytes {
		return
	}
	if t.bytes+cost > t.halfBytes {
		t.old, t.young, t.bytes = t.young, map[[sha256.Size]byte]cacheEntry{}, 0
	}
	if before, twice := t.young[id]; twice {
		t.bytes -= entrySize(before)
	}
	t.young[id] = c
	t.bytes += cost
}

func (t *tokenCache) remove(id [sha256.Size]byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c, ok := t.young[id]; ok {
		t.bytes -= entrySize(c)
		delete(t.young, id)
	}
	delete(t.old, id)
}

// cacheKey hashes the token, so that cache keys contain no secrets.
func cacheKey(token string) [sha256.Size]byte { return sha256.Sum256([]byte(token)) }

// cacheEntry is a cached result of Verify.
type cacheEntry struct {
	identity *Identity
	key      ed25519.PublicKey // the key that verified the token
}
