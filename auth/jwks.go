package auth

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"fmt"

	"github.com/felixlog/felix/internal/errcode"
)

// Limits enforced by ParseKeySet.
const (
	MaxKeySetBytes = 256 << 10
	maxKeysInSet   = 256
)

// jwk is an Ed25519 JSON Web Key (RFC 8037).
type jwk struct {
	Type      string `json:"kty"`
	Curve     string `json:"crv"`
	Algorithm string `json:"alg"`
	Use       string `json:"use"`
	ID        string `json:"kid"`
	X         string `json:"x"`
}

// AppendKeySet appends keys to dst as a JSON Web Key Set, preserving their order.
func AppendKeySet(dst []byte, keys []Key) []byte {
	set := struct {
		Keys []jwk `json:"keys"`
	}{Keys: []jwk{}}
	for _, k := range keys {
		set.Keys = append(set.Keys, jwk{
			Type: "OKP", Curve: "Ed25519", Algorithm: "EdDSA", Use: "sig", ID: k.ID,
			X: base64.RawURLEncoding.EncodeToString(k.Public),
		})
	}
	text, err := json.Marshal(set)
	if err != nil {
		return dst // unreachable: the value contains only strings
	}
	return append(dst, text...)
}

// ParseKeySet parses a JSON Web Key Set, skipping keys that are not Ed25519 signing keys. It returns an
// InvalidRequest error if the set or an Ed25519 key is malformed.
func ParseKeySet(text []byte) ([]Key, error) {
	bad := func(format string, args ...any) ([]Key, error) {
		return nil, errcode.Newf(errcode.InvalidRequest, "key set: "+format, args...)
	}
	if len(text) > MaxKeySetBytes {
		return bad("%d bytes exceeds the limit of %d", len(text), MaxKeySetBytes)
	}
	var set struct {
		Keys []jwk `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil {
		return bad("not a JSON object with keys")
	}
	if len(set.Keys) > maxKeysInSet {
		return bad("%d keys exceeds the limit of %d", len(set.Keys), maxKeysInSet)
	}
	var out []Key
	for i, k := range set.Keys {
		if k.Type != "OKP" || k.Curve != "Ed25519" || k.Algorithm != "" && k.Algorithm != "EdDSA" ||
			k.Use != "" && k.Use != "sig" {
			continue
		}
		x, err := base64.RawURLEncoding.Strict().DecodeString(k.X)
		if err == nil && len(x) != ed25519.PublicKeySize {
			err = fmt.Errorf("x has %d bytes", len(x))
		}
		if err != nil {
			return bad("key %d: %w", i, err)
		}
		out = append(out, Key{ID: k.ID, Public: x})
	}
	return out, nil
}
