package access

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"strings"

	"github.com/felixlog/felix/metadata"
)

// A key pair lets a user sign requests with AWS Signature Version 4. Nothing is stored for it: the key ID encodes the
// user, and the secret key is derived from one of the user's secrets, so the two are revoked together.

// keyIDPrefix starts every key ID. AWS's own have only the letters A to Z and the digits 2 to 7.
const keyIDPrefix = "FELIX1"

// maxKeyIDBytes exceeds the ID for the longest names.
const maxKeyIDBytes = 1024

// keyEncoding has only letters and digits, so that a key can stand in a URL.
var keyEncoding = base32.StdEncoding.WithPadding(base32.NoPadding)

// KeyID returns the access key ID of a user.
func KeyID(tenant, user string) string {
	return keyIDPrefix + keyEncoding.EncodeToString([]byte(tenant+"/"+user))
}

// parseKeyID is the inverse of KeyID. It returns empty names, which no user has, if id has been damaged.
func parseKeyID(id string) (tenant, user string) {
	names, err := keyEncoding.DecodeString(strings.TrimPrefix(id, keyIDPrefix))
	if err == nil && len(id) <= maxKeyIDBytes {
		tenant, user, _ = strings.Cut(string(names), "/")
	}
	return tenant, user
}

// SecretKey returns the secret key that belongs to a credential of a user. t must have its KeyPairSeed.
func SecretKey(t *metadata.Tenant, user string, c metadata.Credential) string {
	return keyEncoding.EncodeToString(sign(t.KeyPairSeed, fmt.Sprintf("%q %q", user, c.SecretID()))[:25])
}

func sign(key []byte, text string) []byte {
	mac := hmac.New(sha256.New, key)
	_, _ = mac.Write([]byte(text)) // never fails
	return mac.Sum(nil)
}
