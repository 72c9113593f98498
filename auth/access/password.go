package access

import (
	"context"
	"crypto/hmac"
	"errors"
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

// VerifyPassword authenticates a user by its plaintext secret. It returns ErrBadCredentials or ErrThrottled.
func (a *Authority) VerifyPassword(ctx context.Context, at Attempt, secret string) (*auth.Identity, error) {
	id, _, err := a.VerifyPasswordKey(ctx, at, secret)
	return id, err
}

// VerifyPasswordKey is like VerifyPassword, but also returns the key for VerifyClientKey.
func (a *Authority) VerifyPasswordKey(
	ctx context.Context, at Attempt, secret string,
) (id *auth.Identity, clientKey string, err error) {
	id, err = a.authenticate(ctx, at, func(m *metadata.Image) (string, error) {
		wait, cancel := context.WithTimeout(ctx, maxDelay)
		defer cancel()
		if a.hashing.Acquire(wait, 1) != nil {
			return "", ErrThrottled
		}
		defer a.hashing.Release(1)
		for _, mechanism := range metadata.Mechanisms {
			salted, err := saltSecret(mechanism, KeyFactors(m, at.Tenant, at.User, mechanism), secret)
			key := deriveKey(mechanism, salted, clientKeyLabel)
			if credential := credentialWithKey(m, at, mechanism, key); err == nil && credential != "" {
				clientKey = string(key)
				return credential, nil
			}
		}
		return "", ErrBadCredentials
	})
	return id, clientKey, err
}

// VerifyClientKey authenticates a user by the ClientKey of RFC 5802, which another node has learned from that user's
// authentication. Attempts are not limited, because the key is too long to guess and its hash is no secret to nodes.
func (a *Authority) VerifyClientKey(at Attempt, clientKey string) (*auth.Identity, error) {
	for _, mechanism := range metadata.Mechanisms {
		if credential := credentialWithKey(a.metadata.Image(), at, mechanism, []byte(clientKey)); credential != "" {
			return a.Identify(at.Tenant, metadata.UserPrefix+at.User, auth.Origin{Credential: credential})
		}
	}
	return nil, ErrBadCredentials
}

// credentialWithKey returns the ID of the user's credential that clientKey belongs to, or "".
func credentialWithKey(m *metadata.Image, at Attempt, mechanism metadata.Mechanism, clientKey []byte) string {
	stored := storedKey(mechanism, clientKey)
	for _, c := range m.User(at.Tenant, at.User).CredentialsFor(mechanism) {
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
	return a.authenticate(ctx, at, func(m *metadata.Image) (string, error) {
		decoy := SaltedCredential(mechanism, KeyFactors(m, at.Tenant, at.User, mechanism), []byte(NewSecret()), a.now())
		// Always try two credentials, so that timing does not reveal how many exist.
		for _, c := range append(m.User(at.Tenant, at.User).CredentialsFor(mechanism), decoy, decoy)[:2] {
			if proves(c) {
				return c.ID, nil
			}
		}
		return "", ErrBadCredentials
	})
}

// authenticate starts a session for the credential whose ID match returns.
func (a *Authority) authenticate(
	ctx context.Context, at Attempt, match func(*metadata.Image) (string, error),
) (*auth.Identity, error) {
	var credential string
	err := a.LimitGuesses(ctx, at, func() (err error) {
		m := a.metadata.Image()
		if credential, err = match(m); errors.Is(err, ErrBadCredentials) && a.catchUp(ctx, m) {
			credential, err = match(a.metadata.Image())
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return a.Identify(at.Tenant, metadata.UserPrefix+at.User, auth.Origin{Credential: credential})
}
