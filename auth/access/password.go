package access

import (
	"context"
	"crypto/hmac"
	"net/netip"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

var (
	// ErrBadCredentials covers an unknown tenant, an unknown user and a wrong secret.
	ErrBadCredentials = errcode.New(errcode.AuthenticationFailed, "user name or password is wrong")
	// ErrThrottled means that the secret was not checked. The client may try again later.
	ErrThrottled = errcode.New(errcode.Overloaded, "too many authentication attempts: try again later")
)

// Attempt describes who is trying to authenticate. Its names are untrusted.
type Attempt struct {
	Tenant, User string
	From         netip.Addr
}

// VerifyPassword authenticates a user by its plaintext secret. It returns ErrBadCredentials, ErrThrottled or
// ErrUnconfirmed.
func (a *Authority) VerifyPassword(ctx context.Context, at Attempt, secret string) (*auth.Identity, error) {
	id, _, err := a.VerifyPasswordKey(ctx, at, secret)
	return id, err
}

// VerifyPasswordKey is like VerifyPassword, but also returns the key for VerifyClientKey.
func (a *Authority) VerifyPasswordKey(
	ctx context.Context, at Attempt, secret string,
) (id *auth.Identity, clientKey string, err error) {
	hash := a.passwords.hash("user", at, secret)
	// Only a generated secret bypasses the limit. Otherwise a throttled client could still tell right guesses from wrong
	// ones. The key is checked every time, so a revocation applies at once.
	if key := a.passwords.key(hash); key != "" && generatedSecret.MatchString(secret) {
		if id, err := a.VerifyClientKey(at, key); err == nil {
			return id, key, nil
		}
	}
	var credential string
	check := func() error {
		return a.withLatest(ctx, func(m *metadata.Image) (err error) {
			credential, clientKey, err = a.matchPassword(ctx, m, at, secret, hash)
			return err
		})
	}
	repeated, err := a.limitNewGuesses(ctx, at, hash, check)
	if repeated {
		// The password is known to be wrong only for the credentials that this node has.
		if syncErr := a.sync(ctx); syncErr != nil {
			return nil, "", a.confirm(err, syncErr)
		}
		_, err = a.limitNewGuesses(ctx, at, hash, check)
	}
	if err != nil {
		return nil, "", err
	}
	id, err = a.identifyUser(at, credential)
	return id, clientKey, err
}

// matchPassword returns the ID of the user's credential for secret, and its client key.
func (a *Authority) matchPassword(
	ctx context.Context, m *metadata.Image, at Attempt, secret string, hash passwordHash,
) (credential, clientKey string, _ error) {
	// This precedes the cache. ErrThrottled is not counted as a guess, so it must not depend on the secret.
	wait, cancel := context.WithTimeout(ctx, maxDelay)
	defer cancel()
	if a.hashing.Acquire(wait, 1) != nil {
		return "", "", ErrThrottled
	}
	defer a.hashing.Release(1)
	if key := a.passwords.key(hash); key != "" {
		for _, mechanism := range metadata.Mechanisms {
			if credential := a.credentialWithKey(m, at, mechanism, []byte(key)); credential != "" {
				return credential, key, nil
			}
		}
	}
	for _, mechanism := range metadata.Mechanisms {
		salted, err := saltSecret(mechanism, KeyFactors(m, at.Tenant, at.User, mechanism), secret)
		key := deriveKey(mechanism, salted, clientKeyLabel)
		if credential := a.credentialWithKey(m, at, mechanism, key); err == nil && credential != "" {
			a.passwords.putKey(hash, string(key))
			return credential, string(key), nil
		}
	}
	return "", "", ErrBadCredentials
}

// VerifyClientKey authenticates a user by the ClientKey of RFC 5802, which another node has learned from that user's
// authentication. Attempts are not limited, because the key is too long to guess and its hash is no secret to nodes.
func (a *Authority) VerifyClientKey(at Attempt, clientKey string) (*auth.Identity, error) {
	for _, mechanism := range metadata.Mechanisms {
		if credential := a.credentialWithKey(a.metadata.Image(), at, mechanism, []byte(clientKey)); credential != "" {
			return a.identifyUser(at, credential)
		}
	}
	return nil, ErrBadCredentials
}

// credentialWithKey returns the ID of the user's credential that clientKey belongs to, or "".
func (a *Authority) credentialWithKey(
	m *metadata.Image, at Attempt, mechanism metadata.Mechanism, clientKey []byte,
) string {
	stored := storedKey(mechanism, clientKey)
	for _, c := range a.User(m, at.Tenant, at.User).CredentialsFor(mechanism) {
		if hmac.Equal(stored, c.StoredKey) {
			return c.ID
		}
	}
	return ""
}

// VerifyProof completes a SCRAM exchange that started with KeyFactors. It calls proves with each of the user's
// credentials until that returns true. It returns the same errors as VerifyPassword.
func (a *Authority) VerifyProof(
	ctx context.Context, at Attempt, mechanism metadata.Mechanism, proves func(metadata.Credential) bool,
) (*auth.Identity, error) {
	var credential string
	announced := KeyFactors(a.metadata.Image(), at.Tenant, at.User, mechanism)
	match := func(m *metadata.Image) error {
		factors := KeyFactors(m, at.Tenant, at.User, mechanism)
		if factors != announced {
			return ErrUnconfirmed // the client has hashed its secret with an outdated salt, and must start again
		}
		decoy := SaltedCredential(mechanism, factors, []byte(NewSecret()), a.now())
		list := a.User(m, at.Tenant, at.User).CredentialsFor(mechanism)
		for len(list) < 2 { // always try two credentials, so that timing does not reveal how many exist
			list = append(list, decoy)
		}
		for _, c := range list {
			if proves(c) {
				credential = c.ID
				return nil
			}
		}
		return ErrBadCredentials
	}
	if err := a.LimitGuesses(ctx, at, func() error { return a.withLatest(ctx, match) }); err != nil {
		return nil, err
	}
	return a.identifyUser(at, credential)
}

// identifyUser starts a session for the user's credential with the given ID.
func (a *Authority) identifyUser(at Attempt, credential string) (*auth.Identity, error) {
	return a.Identify(at.Tenant, metadata.UserPrefix+at.User, auth.Origin{Credential: credential})
}
