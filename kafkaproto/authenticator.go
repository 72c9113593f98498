package kafkaproto

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"errors"
	"net/netip"
	"slices"
	"strings"

	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/auth/idp"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// Authenticator verifies credentials against the cluster's users and tokens. It provides the verifiers of a Listener.
type Authenticator struct {
	Image             func() *metadata.Image
	Users             *access.Authority
	Tokens            *access.Verifier
	Providers         *idp.Verifier
	Static            StaticPasswords
	DefaultTenant     string
	DistinguishedName bool // a certificate's whole subject is the user name
}

// attempt parses a user name, which is "TENANT/NAME" or a name in the default tenant.
func (v *Authenticator) attempt(from netip.Addr, user string) access.Attempt {
	if tenant, name, ok := strings.Cut(user, "/"); ok {
		return access.Attempt{Tenant: tenant, User: name, From: from}
	}
	return access.Attempt{Tenant: v.DefaultTenant, User: user, From: from}
}

// VerifyPlain accepts a user and its secret, or a tenant and either a token or its static password. A connection
// outlives such a token, because most clients cannot change their password.
func (v *Authenticator) VerifyPlain(
	ctx context.Context, from netip.Addr, user, password string,
) (id Identity, err error) {
	if _, malformed := auth.ParseUnverified(password); malformed == nil {
		id.Source, err = v.Tokens.Verify(ctx, user, password)
		id.credential.Token = password
		return id, err
	}
	if _, static := v.Static[user]; static {
		if id, err = v.verifyStatic(ctx, from, user, password); !errors.Is(err, access.ErrBadCredentials) {
			return id, err
		}
	}
	at := v.attempt(from, user)
	source, key, err := v.Users.VerifyPasswordKey(ctx, at, password)
	return Identity{Source: source, credential: metadata.ClientCredential{User: at.User, ClientKey: key}}, err
}

func (v *Authenticator) verifyStatic(
	ctx context.Context, from netip.Addr, tenant, password string,
) (id Identity, err error) {
	t := v.Image().Tenant(tenant)
	if t == nil { // the tenant was deleted, and the next startup recreates it
		return id, access.ErrBadCredentials
	}
	err = v.Users.LimitGuesses(ctx, access.Attempt{Tenant: tenant, From: from}, func() (err error) {
		id, err = v.Static.verify(tenant, password)
		return err
	})
	id.Caller.Incarnation, id.credential.StaticPassword = t.Incarnation, password
	return id, err
}

// KeyFactors implements SCRAMVerifier.
func (v *Authenticator) KeyFactors(user string, m metadata.Mechanism) scram.KeyFactors {
	at := v.attempt(netip.Addr{}, user)
	return access.KeyFactors(v.Image(), at.Tenant, at.User, m)
}

// VerifyProof implements SCRAMVerifier.
func (v *Authenticator) VerifyProof(
	ctx context.Context, from netip.Addr, user string, m metadata.Mechanism, proves func(metadata.Credential) bool,
) (id Identity, err error) {
	at := v.attempt(from, user)
	id.Source, err = v.Users.VerifyProof(ctx, at, m, proves)
	id.credential.User = at.User // the exchange adds the key
	return id, err
}

// VerifyToken accepts a token from Felix or from an identity provider, and returns an identity that expires with it. If
// tenant is empty, it is the one that a Felix token names, or the default tenant for a provider's token.
func (v *Authenticator) VerifyToken(ctx context.Context, tenant, token string) (id Identity, err error) {
	if len(token) <= auth.MaxTokenBytes && !slices.Contains([]string{"", auth.Issuer}, idp.IssuerOf(token)) {
		id.Source, err = v.Users.VerifyProviderToken(ctx, v.Providers, cmp.Or(tenant, v.DefaultTenant), token)
	} else {
		claims, _ := auth.ParseUnverified(token) // Verify rejects a malformed or oversized token
		id.Source, err = v.Tokens.Verify(ctx, cmp.Or(tenant, claims.Tenant), token)
	}
	if err == nil {
		id.Expires = id.Source.Expires
	}
	id.credential.Token = token
	return id, err
}

// VerifyCertificate returns the user that a verified certificate names. As in Kafka, the user need not exist.
func (v *Authenticator) VerifyCertificate(cert *x509.Certificate) (id Identity, err error) {
	at := v.attempt(netip.Addr{}, cert.Subject.CommonName)
	if v.DistinguishedName {
		at = access.Attempt{Tenant: v.DefaultTenant, User: auth.DistinguishedName(cert.RawSubject)}
	}
	if at.User == "" {
		return id, errcode.New(errcode.AuthenticationFailed, "the certificate's subject names no user")
	}
	id.Source, err = v.Users.Identify(at.Tenant, metadata.UserPrefix+at.User, auth.Origin{})
	if err == nil && id.Source.Origin.RevokedAt >= max(1, cert.NotBefore.Unix()) {
		err = errcode.New(errcode.AuthenticationFailed, "the user was revoked after the certificate was issued")
	}
	return id, err
}

// StaticPasswords maps tenants to the SHA-256 digests of their configured SASL PLAIN passwords. They are compared in
// constant time, also for unknown users.
type StaticPasswords map[string][sha256.Size]byte

// verify checks the password and returns an identity with full access to the tenant named by user.
func (p StaticPasswords) verify(user, password string) (Identity, error) {
	want, known := p[user]
	got := sha256.Sum256([]byte(password))
	same := subtle.ConstantTimeCompare(got[:], want[:]) == 1
	if !known || !same {
		return Identity{}, access.ErrBadCredentials
	}
	return Identity{Caller: Caller{Tenant: user, Principal: user}}, nil
}
