package metadata

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
)

// KeyState is a signing key's stage in rotation. Keys in every state verify tokens. The values are persisted.
type KeyState uint8

// Key states, in lifecycle order.
const (
	KeyStaged   KeyState = 1 // published but not yet used for signing
	KeyCurrent  KeyState = 2 // signs new tokens
	KeyPrevious KeyState = 3 // replaced, but still verifies tokens that it signed
)

// String returns the state's name.
func (s KeyState) String() string {
	switch s {
	case KeyStaged:
		return "staged"
	case KeyCurrent:
		return "current"
	case KeyPrevious:
		return "previous"
	default:
		return "unknown"
	}
}

// MaxSigningKeys limits the keys per tenant, because a verifier may try each one.
const MaxSigningKeys = 16

// SigningKey is a tenant's immutable Ed25519 key. To keep the seed secret, it formats as its ID and cannot be
// marshaled to JSON.
type SigningKey struct {
	ID     string // the JWT "kid"
	Public []byte // 32 bytes
	Seed   []byte // 32-byte private seed for ed25519.NewKeyFromSeed; nil on a node that is not a controller
	State  KeyState
}

// Format prints only the key ID for every verb, so that logging an enclosing struct cannot leak the seed.
func (k SigningKey) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "signing key "+k.ID) }

// MarshalJSON always fails, to avoid leaking the seed.
func (k SigningKey) MarshalJSON() ([]byte, error) { return nil, errSecret }

var errSecret = errors.New("cluster: signing keys cannot be marshaled to JSON")

// NewSigningKey is a key to add to a tenant. The proposer generates the seed, and the rest is derived from it.
type NewSigningKey struct {
	ID   string
	Seed []byte
}

// Format prints only the key ID, to avoid leaking the seed.
func (k NewSigningKey) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "signing key "+k.ID) }

// MarshalJSON always fails, to avoid leaking the seed.
func (k NewSigningKey) MarshalJSON() ([]byte, error) { return nil, errSecret }

// IsZero reports whether k is unset.
func (k NewSigningKey) IsZero() bool { return k.ID == "" && len(k.Seed) == 0 }

// KeyFromSeed returns the key for a 32-byte random seed, which it retains. The ID is a prefix of the public key's
// SHA-256 digest and matches auth.KeyID.
func KeyFromSeed(seed []byte) NewSigningKey {
	sum := sha256.Sum256(publicKeyFromSeed(seed))
	return NewSigningKey{ID: base64.RawURLEncoding.EncodeToString(sum[:12]), Seed: seed}
}

func publicKeyFromSeed(seed []byte) []byte {
	return ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey)
}

// Key returns the stored form of k in the given state. The seed must be 32 bytes long.
func (k NewSigningKey) Key(state KeyState) SigningKey {
	return SigningKey{ID: k.ID, Public: publicKeyFromSeed(k.Seed), Seed: k.Seed, State: state}
}

// PutSigningKey stages a key: it is published for verification but does not sign. The command is idempotent.
type PutSigningKey struct {
	Tenant string
	Key    NewSigningKey
}

// ActivateSigningKey makes a published key the current signing key. The previous key still verifies tokens.
type ActivateSigningKey struct {
	Tenant string
	ID     string
}

// RetireSigningKey removes a key other than the current signing key.
type RetireSigningKey struct {
	Tenant string
	ID     string
}

// EnableKeyPairs gives a tenant the seed of Key as its KeyPairSeed, unless it has one. It requires metadata version 4.
type EnableKeyPairs struct {
	Tenant string
	Key    NewSigningKey
}

// Seed is a secret. Like a SigningKey, it cannot be formatted or marshaled to JSON.
type Seed []byte

// Format implements fmt.Formatter.
func (Seed) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "[redacted]") }

// MarshalJSON always fails.
func (Seed) MarshalJSON() ([]byte, error) { return nil, errSecret }

func (EnableKeyPairs) command()     {}
func (PutSigningKey) command()      {}
func (ActivateSigningKey) command() {}
func (RetireSigningKey) command()   {}

// CurrentKey returns the tenant's current signing key, if it has one.
func (t *Tenant) CurrentKey() (k SigningKey, ok bool) {
	if len(t.Keys) == 0 || t.Keys[0].State != KeyCurrent {
		return SigningKey{}, false
	}
	return t.Keys[0], true
}

// Key looks up one of the tenant's keys by ID.
func (t *Tenant) Key(id string) (k SigningKey, ok bool) {
	i := t.keyIndex(id)
	if i < 0 {
		return SigningKey{}, false
	}
	return t.Keys[i], true
}

func (t *Tenant) keyIndex(id string) int {
	return slices.IndexFunc(t.Keys, func(k SigningKey) bool { return k.ID == id })
}

// WithKey returns a copy of t with k appended to its keys.
func (t Tenant) WithKey(k SigningKey) Tenant {
	t.Keys = append(slices.Clip(t.Keys), k)
	return t
}

// WithCurrentKey returns a copy of t in which key id is current and listed first. The former current key becomes
// KeyPrevious.
func (t Tenant) WithCurrentKey(id string) Tenant {
	i := t.keyIndex(id)
	if i < 0 {
		return t
	}
	next := t.Keys[i]
	next.State = KeyCurrent
	rest := slices.Delete(slices.Clone(t.Keys), i, i+1)
	for j := range rest {
		if rest[j].State == KeyCurrent {
			rest[j].State = KeyPrevious
		}
	}
	t.Keys = slices.Insert(rest, 0, next)
	return t
}

// WithoutKey returns a copy of t with key id removed.
func (t Tenant) WithoutKey(id string) Tenant {
	if i := t.keyIndex(id); i >= 0 {
		t.Keys = slices.Delete(slices.Clone(t.Keys), i, i+1)
	}
	return t
}
