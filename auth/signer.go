package auth

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"

	"github.com/felixlog/felix/internal/errcode"
)

// Key is a tenant's public key for verifying tokens.
type Key struct {
	ID     string // kid; selects which key to try first, but excludes none
	Public ed25519.PublicKey
	// Incarnation distinguishes the key's tenant from deleted tenants with the same name.
	Incarnation uint64
}

// KeyID returns the default ID of a public key, derived from its SHA-256 digest.
func KeyID(public ed25519.PublicKey) string {
	sum := sha256.Sum256(public)
	return base64.RawURLEncoding.EncodeToString(sum[:12])
}

// DevelopmentKeyPrefix marks the IDs of keys created in development mode, so that they can be retired when that
// mode is turned off.
const DevelopmentKeyPrefix = "dev-"

// DevelopmentKeyID returns the ID for a key created in development mode.
func DevelopmentKeyID(public ed25519.PublicKey) string { return DevelopmentKeyPrefix + KeyID(public) }

// Signer signs tokens with a tenant's private key. Formatting it prints only the key ID.
type Signer struct {
	id  string
	key ed25519.PrivateKey
}

// NewSigner returns a Signer for an Ed25519 seed. An empty id defaults to KeyID. It returns an InvalidRequest error
// unless the seed is 32 bytes long.
func NewSigner(id string, seed []byte) (*Signer, error) {
	if len(seed) != ed25519.SeedSize {
		return nil, errcode.Newf(errcode.InvalidRequest, "signing seed must be %d bytes, got %d", ed25519.SeedSize,
			len(seed))
	}
	s := &Signer{id: id, key: ed25519.NewKeyFromSeed(seed)}
	if id == "" {
		s.id = KeyID(s.Key().Public)
	}
	return s, nil
}

// Key returns the signer's public key.
func (s *Signer) Key() Key {
	return Key{ID: s.id, Public: s.key.Public().(ed25519.PublicKey)}
}

// String identifies the signer without revealing its private key.
func (s Signer) String() string { return "signing key " + s.id }

// GoString keeps the private key out of %#v output.
func (s Signer) GoString() string { return s.String() }
