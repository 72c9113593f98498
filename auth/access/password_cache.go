package access

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/metadata"
)

// maxCachedPasswords limits each map of a passwordCache.
const maxCachedPasswords = 8192

// passwordHash is the salted hash of a name and a password.
type passwordHash [sha256.Size]byte

// wrongPassword includes the address, so that a client elsewhere cannot find out which passwords others have tried.
type wrongPassword struct {
	hash passwordHash
	from netip.Addr
}

// passwordCache holds the outcomes of earlier checks, because an HTTP client sends its password with every request. The
// maps are separate, so that guesses cannot evict a verified password. mu is a leaf lock.
type passwordCache struct {
	salt string

	mu    sync.Mutex
	keys  map[passwordHash]string    // the SCRAM client keys, which are slow to derive
	wrong map[wrongPassword][]string // the IDs of the credentials that the password did not match
}

func newPasswordCache() *passwordCache {
	return &passwordCache{salt: rand.Text(), keys: map[passwordHash]string{}, wrong: map[wrongPassword][]string{}}
}

// hash identifies a password. kind separates the static password of a tenant from those of users.
func (c *passwordCache) hash(kind string, at Attempt, password string) passwordHash {
	return sha256.Sum256(fmt.Appendf(nil, "%s %s %q %q %q", c.salt, kind, at.Tenant, at.User, password))
}

// key returns the client key of a password that was verified, or "". The credential may have been revoked since.
func (c *passwordCache) key(hash passwordHash) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.keys[hash]
}

func (c *passwordCache) putKey(hash passwordHash, key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	putLimited(c.keys, hash, key)
}

func (c *passwordCache) isWrong(p wrongPassword, credentials []string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	checked, ok := c.wrong[p]
	return ok && slices.Equal(checked, credentials)
}

func (c *passwordCache) putWrong(p wrongPassword, credentials []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	putLimited(c.wrong, p, credentials)
}

// putLimited adds an entry, and evicts a random one if m is full.
func putLimited[K comparable, V any](m map[K]V, key K, value V) {
	for other := range m {
		if len(m) < maxCachedPasswords {
			break
		}
		delete(m, other)
	}
	m[key] = value
}

// limitNewGuesses is like LimitGuesses, but rejects a password that is known to be wrong without using the allowance.
// One client with an old secret would otherwise throttle all others at its address. A repeat teaches an attacker
// nothing. The error for a repeat is ErrBadCredentials.
func (a *Authority) limitNewGuesses(
	ctx context.Context, at Attempt, hash passwordHash, check func() error,
) (repeated bool, _ error) {
	p := wrongPassword{hash, connlimit.Source(at.From)}
	if a.passwords.isWrong(p, credentialIDs(a.metadata.Image(), at)) {
		return true, ErrBadCredentials
	}
	err := a.LimitGuesses(ctx, at, func() error {
		// The IDs are read before the check, so that a change during it cannot mark the new password as wrong.
		credentials := credentialIDs(a.metadata.Image(), at)
		if repeated = a.passwords.isWrong(p, credentials); repeated {
			return nil // a concurrent attempt has been charged for it
		}
		err := check()
		if errors.Is(err, ErrBadCredentials) || errors.Is(err, ErrUnconfirmed) {
			a.passwords.putWrong(p, credentials)
		}
		return err
	})
	if repeated {
		return true, ErrBadCredentials
	}
	return false, err
}

func credentialIDs(m *metadata.Image, at Attempt) (list []string) {
	if user := m.User(at.Tenant, at.User); user != nil {
		for i := range user.Credentials {
			list = append(list, user.Credentials[i].ID)
		}
	}
	return list
}
