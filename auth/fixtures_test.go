package auth

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"testing"
	"time"
)

// start is the initial time of the fake clocks in tests.
var start = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// newSigner returns a signer whose key is derived deterministically from n.
func newSigner(t testing.TB, id string, n byte) *Signer {
	t.Helper()
	s, err := NewSigner(id, bytes.Repeat([]byte{n}, ed25519.SeedSize))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// fixedKeys is a map-backed KeySource that counts its calls.
type fixedKeys struct {
	keys  map[string][]Key
	err   error
	calls int
}

func (k *fixedKeys) Keys(_ context.Context, tenant string) ([]Key, error) {
	k.calls++
	if k.err != nil {
		return nil, k.err
	}
	keys, ok := k.keys[tenant]
	if !ok {
		return nil, ErrUnknownTenant
	}
	return keys, nil
}

// newVerifier returns a verifier that reads the time from *now.
func newVerifier(t testing.TB, audience string, keys KeySource, now *time.Time) *Verifier {
	t.Helper()
	v, err := NewVerifier(VerifierOptions{Audience: audience, Keys: keys, Now: func() time.Time { return *now }})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// permissions parses list or fails the test.
func permissions(t testing.TB, list ...string) []Permission {
	t.Helper()
	out, err := ParsePermissions(list)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// object parses text or fails the test.
func object(t testing.TB, text string) Object {
	t.Helper()
	o, err := ParseObject(text)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// validClaims returns valid claims for a broker token in tenant t1.
func validClaims(t testing.TB) Claims {
	return Claims{
		Tenant: "t1", Principal: "p:alice", Audience: AudienceBroker,
		Permissions: permissions(t, "stream.publish:stream:t1/payments/orders"),
		Issued:      start, Expires: start.Add(15 * time.Minute),
	}
}

func mint(t testing.TB, c Claims, signer *Signer) string {
	t.Helper()
	token, err := Mint(c, signer)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// encodeSegment encodes v as a JWT segment. A string is used verbatim, and other values are marshalled as JSON.
func encodeSegment(t testing.TB, v any) string {
	t.Helper()
	text, ok := v.(string)
	if !ok {
		b, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		text = string(b)
	}
	return base64.RawURLEncoding.EncodeToString([]byte(text))
}

// signRaw signs an arbitrary header and claims without validating them.
func signRaw(t testing.TB, header, claims any, signer *Signer) string {
	t.Helper()
	signed := encodeSegment(t, header) + "." + encodeSegment(t, claims)
	return signed + "." + base64.RawURLEncoding.EncodeToString(ed25519.Sign(signer.key, []byte(signed)))
}

// rawClaims returns the equivalent of validClaims as a map, after applying modify if it is not nil.
func rawClaims(modify func(map[string]any)) map[string]any {
	c := map[string]any{
		"iss": Issuer, "aud": AudienceBroker, "sub": "p:alice", "tid": "t1", "iat": start.Unix(),
		"exp":   start.Add(15 * time.Minute).Unix(),
		"perms": []string{"stream.publish:stream:t1/payments/orders"},
	}
	if modify != nil {
		modify(c)
	}
	return c
}

var validHeader = map[string]any{"alg": "EdDSA", "typ": "JWT", "kid": "k1"}

// hs256 forges a token for the algorithm confusion attack, using the public key as the HMAC secret.
func hs256(t testing.TB, signer *Signer) string {
	t.Helper()
	signed := encodeSegment(t, map[string]any{"alg": "HS256", "typ": "JWT", "kid": "k1"}) + "." +
		encodeSegment(t, rawClaims(nil))
	mac := hmac.New(sha256.New, signer.Key().Public)
	_, _ = mac.Write([]byte(signed))
	return signed + "." + base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}
