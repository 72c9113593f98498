package access

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/metadata"
)

// The result of HashSecret is hashPrefix and, in base64, a salt and the StoredKey and ServerKey of each of
// hashMechanisms. Changing one of these values needs a new prefix.
const (
	hashPrefix     = "$felix-scram-1$"
	hashSaltBytes  = 24
	hashIterations = 4096
)

var hashMechanisms = []metadata.Mechanism{metadata.ScramSHA256, metadata.ScramSHA512}

var errMalformedHash = errors.New("the secret's hash is malformed: run felix init again")

// HashSecret returns a text that can replace the secret in an Admin, but with which no client can authenticate.
func HashSecret(secret string) (string, error) {
	data := make([]byte, hashSaltBytes)
	_, _ = rand.Read(data) // never fails
	factors := scram.KeyFactors{Salt: string(data), Iters: hashIterations}
	for _, m := range hashMechanisms {
		c, err := hashSecret(m, factors, secret, time.Time{})
		if err != nil {
			return "", err
		}
		data = slices.Concat(data, c.StoredKey, c.ServerKey)
	}
	return hashPrefix + base64.StdEncoding.EncodeToString(data), nil
}

// parseHash returns the credentials in a result of HashSecret.
func parseHash(text string, now time.Time) (list []metadata.Credential, _ error) {
	data, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(text, hashPrefix))
	if err != nil || len(data) < hashSaltBytes {
		return nil, errMalformedHash
	}
	salt, keys, secretID := data[:hashSaltBytes], data[hashSaltBytes:], rand.Text()
	for _, m := range hashMechanisms {
		size := m.KeyBytes()
		if len(keys) < 2*size {
			return nil, errMalformedHash
		}
		list = append(list, metadata.Credential{
			ID: fmt.Sprintf("%s.%d", secretID, m), Mechanism: m, Salt: salt, Iterations: hashIterations,
			StoredKey: keys[:size], ServerKey: keys[size : 2*size], Created: now.Unix(),
		})
		keys = keys[2*size:]
	}
	if len(keys) > 0 {
		return nil, errMalformedHash
	}
	return list, nil
}
