package access

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"regexp"
	"time"

	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/metadata"
)

// NewSecret returns a random secret with at least 128 bits of entropy. Its prefix helps secret scanners.
func NewSecret() string { return "felix_" + rand.Text() }

// generatedSecret matches the results of NewSecret.
var generatedSecret = regexp.MustCompile(`^felix_[A-Z2-7]{26}$`)

// NameToLog returns the user name of a failed attempt. Many services take a secret in its place, without a password.
func NameToLog(user, password string) string {
	if password == "" {
		return "[redacted]"
	}
	return user
}

// Hash returns the hash function of a mechanism.
func Hash(m metadata.Mechanism) scram.HashGeneratorFcn {
	if m == metadata.ScramSHA512 {
		return scram.SHA512
	}
	return scram.SHA256
}

// KeyFactors returns the salt and iteration count of a user's credentials. For an unknown user it returns the values
// that the user would be created with. A SCRAM challenge therefore does not reveal whether the user exists, unless a
// Kafka client chose the salt.
func KeyFactors(m *metadata.Image, tenant, user string, mechanism metadata.Mechanism) scram.KeyFactors {
	if list := m.User(tenant, user).CredentialsFor(mechanism); len(list) > 0 {
		return scram.KeyFactors{Salt: string(list[0].Salt), Iters: list[0].Iterations}
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %d", m.ClusterID(), tenant, user, mechanism))
	return scram.KeyFactors{Salt: string(sum[:24]), Iters: metadata.MinIterations}
}

// NewCredentials hashes a secret for every mechanism. The results can coexist with the user's credentials in m.
func NewCredentials(m *metadata.Image, tenant, user, secret string, now time.Time) ([]metadata.Credential, error) {
	var list []metadata.Credential
	secretID := rand.Text()
	for _, mechanism := range metadata.Mechanisms {
		c, err := hashSecret(mechanism, KeyFactors(m, tenant, user, mechanism), secret, now)
		if err != nil {
			return nil, err
		}
		c.ID = fmt.Sprintf("%s.%d", secretID, mechanism)
		list = append(list, c)
	}
	return list, nil
}

func hashSecret(m metadata.Mechanism, f scram.KeyFactors, secret string, now time.Time) (metadata.Credential, error) {
	salted, err := saltSecret(m, f, secret)
	return SaltedCredential(m, f, salted, now), err
}

// saltSecret returns the SaltedPassword of RFC 5802. Like Kafka, it does not normalize the secret with SASLprep.
func saltSecret(m metadata.Mechanism, f scram.KeyFactors, secret string) ([]byte, error) {
	return pbkdf2.Key(Hash(m), secret, []byte(f.Salt), f.Iters, m.KeyBytes())
}

// SaltedCredential derives a credential from the SaltedPassword of RFC 5802, which Kafka's admin clients send.
func SaltedCredential(m metadata.Mechanism, f scram.KeyFactors, salted []byte, now time.Time) metadata.Credential {
	return metadata.Credential{
		ID: rand.Text(), Mechanism: m, Salt: []byte(f.Salt), Iterations: f.Iters, Created: now.Unix(),
		StoredKey: storedKey(m, deriveKey(m, salted, clientKeyLabel)), ServerKey: deriveKey(m, salted, "Server Key"),
	}
}

const clientKeyLabel = "Client Key"

func deriveKey(m metadata.Mechanism, salted []byte, label string) []byte {
	mac := hmac.New(Hash(m), salted)
	_, _ = mac.Write([]byte(label)) // never fails
	return mac.Sum(nil)
}

func storedKey(m metadata.Mechanism, clientKey []byte) []byte {
	digest := Hash(m)()
	_, _ = digest.Write(clientKey) // never fails
	return digest.Sum(nil)
}
