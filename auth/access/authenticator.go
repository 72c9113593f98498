package access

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
	"sync"
	"time"

	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/idp"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// Client is the result of verifying a credential.
type Client struct {
	// Source is the principal. Its permissions follow the access rules, unless FullAccess is set.
	Source *auth.Identity
	// FullAccess is set for an anonymous client and one with a static password. It may use all of its tenant's data, and
	// Source has no grants.
	FullAccess bool
	// Anonymous is set if the client has presented no credential.
	Anonymous bool
	// Expires is when the credential expires, or zero if it never does.
	Expires time.Time
	// Credential lets another node authenticate the client again. See Forwarded.
	Credential metadata.ClientCredential
}

// Authenticator verifies the credentials of Kafka and HTTP clients against the cluster's users and tokens. It is safe
// for concurrent use. No error contains the credential, and an Overloaded error means that the client should try again.
type Authenticator struct {
	Image             func() *metadata.Image
	Users             *Authority
	Tokens            *Verifier
	Providers         *idp.Verifier
	Signatures        *Signatures
	Static            StaticPasswords
	DefaultTenant     string
	DistinguishedName bool // a certificate's whole subject is the user name

	// fullAccess maps tenants to their *auth.Grants for Client.FullAccess. Only the node's settings name such tenants.
	fullAccess sync.Map
}

// attempt parses a user name, which is "TENANT/NAME" or a name in the default tenant.
func (v *Authenticator) attempt(from netip.Addr, user string) Attempt {
	if tenant, name, ok := strings.Cut(user, "/"); ok {
		return Attempt{Tenant: tenant, User: name, From: from}
	}
	return Attempt{Tenant: v.DefaultTenant, User: user, From: from}
}

// VerifyPlain accepts a user and its secret, or a tenant and either a token or its static password. A connection
// outlives such a token, because most clients cannot change their password.
func (v *Authenticator) VerifyPlain(
	ctx context.Context, from netip.Addr, user, password string,
) (id Client, err error) {
	if _, malformed := auth.ParseUnverified(password); malformed == nil {
		id.Source, err = v.Tokens.Verify(ctx, user, password)
		id.Credential.Token = password
		return id, err
	}
	if _, static := v.Static[user]; static {
		if id, err = v.verifyStatic(ctx, from, user, password); !errors.Is(err, ErrBadCredentials) {
			return id, err
		}
	}
	at := v.attempt(from, user)
	source, key, err := v.Users.VerifyPasswordKey(ctx, at, password)
	return Client{Source: source, Credential: metadata.ClientCredential{User: at.User, ClientKey: key}}, err
}

func (v *Authenticator) verifyStatic(
	ctx context.Context, from netip.Addr, tenant, password string,
) (id Client, err error) {
	t := v.Image().Tenant(tenant)
	if t == nil { // the tenant was deleted, and the next startup recreates it
		return id, ErrBadCredentials
	}
	id, mismatch := v.Static.verify(tenant, password)
	// A chosen password is limited even if it is right. Otherwise a throttled client could keep guessing, because the
	// right guess would succeed at once.
	if mismatch != nil || !generatedSecret.MatchString(password) {
		at := Attempt{Tenant: tenant, From: from}
		_, err = v.Users.limitNewGuesses(ctx, at, v.Users.passwords.hash("static", at, password),
			func() error { return mismatch })
	}
	if err != nil {
		return Client{}, err
	}
	id.Source.Incarnation, id.Credential.StaticPassword = t.Incarnation, password
	return id, nil
}

// KeyFactors returns a salt and iteration count, even if the user does not exist.
func (v *Authenticator) KeyFactors(user string, m metadata.Mechanism) scram.KeyFactors {
	at := v.attempt(netip.Addr{}, user)
	return KeyFactors(v.Image(), at.Tenant, at.User, m)
}

// VerifyProof completes a SCRAM exchange. It succeeds if proves returns true for one of the user's credentials.
func (v *Authenticator) VerifyProof(
	ctx context.Context, from netip.Addr, user string, m metadata.Mechanism, proves func(metadata.Credential) bool,
) (id Client, err error) {
	at := v.attempt(from, user)
	id.Source, err = v.Users.VerifyProof(ctx, at, m, proves)
	id.Credential.User = at.User // the exchange adds the key
	return id, err
}

// VerifyToken accepts a token from Felix or from an identity provider, and returns an identity that expires with it. If
// tenant is empty, it is the one that a Felix token names, or the default tenant for a provider's token.
func (v *Authenticator) VerifyToken(ctx context.Context, tenant, token string) (id Client, err error) {
	switch known := v.Tokens.tokens.CachedTenant(token); {
	case known != "": // parsing the token would cost as much as the rest of an HTTP request
		id.Source, err = v.Tokens.Verify(ctx, cmp.Or(tenant, known), token)
	case len(token) <= auth.MaxTokenBytes && !slices.Contains([]string{"", auth.Issuer}, idp.IssuerOf(token)):
		id.Source, err = v.Users.VerifyProviderToken(ctx, v.Providers, cmp.Or(tenant, v.DefaultTenant), token)
	default:
		claims, _ := auth.ParseUnverified(token) // Verify rejects a malformed or oversized token
		id.Source, err = v.Tokens.Verify(ctx, cmp.Or(tenant, claims.Tenant), token)
	}
	if err == nil {
		id.Expires = id.Source.Expires
	}
	id.Credential.Token = token
	return id, err
}

// VerifyCertificate returns the user that a verified certificate names. As in Kafka, the user need not exist.
func (v *Authenticator) VerifyCertificate(cert *x509.Certificate) (id Client, err error) {
	at := v.attempt(netip.Addr{}, cert.Subject.CommonName)
	if v.DistinguishedName {
		at = Attempt{Tenant: v.DefaultTenant, User: auth.DistinguishedName(cert.RawSubject)}
	}
	if at.User == "" {
		return id, errcode.New(errcode.AuthenticationFailed, "the certificate's subject names no user")
	}
	id.Source, err = v.Users.Identify(at.Tenant, metadata.UserPrefix+at.User, auth.Origin{})
	// This is read after Identify, so the session ends at any revocation that it misses.
	revoked := v.Users.metadata.Image().LastRevocation(at.Tenant, metadata.UserPrefix+at.User, false)
	// The time is 0 for a user that was never revoked, and a certificate can be valid from 1970 or earlier.
	if err == nil && revoked.Time() >= max(1, cert.NotBefore.Unix()) {
		err = errcode.New(errcode.AuthenticationFailed, "the user was revoked after the certificate was issued")
	}
	return id, err
}

// verifyCertificateWithLatest is VerifyCertificate for a protocol in which a rejection is final. The certificate's
// tenant may be new.
func (v *Authenticator) verifyCertificateWithLatest(
	ctx context.Context, cert *x509.Certificate,
) (id Client, err error) {
	err = v.Users.withLatest(ctx, func(*metadata.Image) (err error) {
		id, err = v.VerifyCertificate(cert)
		return err
	})
	return id, err
}

// AnonymousUser returns a client without credentials to which the rules for User:ANONYMOUS apply, as in Kafka. It fails
// unless the node has KafkaRules.
func (v *Authenticator) AnonymousUser() (id Client, err error) {
	id.Source, err = v.Users.Identify(v.Users.kafka.Tenant, metadata.UserPrefix+AnonymousUser, auth.Origin{})
	return id, err
}

// anonymous returns an anonymous client of tenant. allowed is the only tenant that has any, or empty.
func (v *Authenticator) anonymous(allowed, tenant string) (Client, error) {
	t := v.Image().Tenant(tenant)
	if allowed == "" || allowed != tenant || t == nil {
		return Client{}, errcode.New(errcode.AuthenticationFailed, "this node does not allow anonymous clients")
	}
	if v.Users != nil && v.Users.kafka.Tenant == tenant { // full access would bypass the container's ACLs
		return v.AnonymousUser()
	}
	who := &auth.Identity{Tenant: tenant, Incarnation: t.Incarnation, Principal: AnonymousPrincipal}
	return Client{Source: who, FullAccess: true, Anonymous: true}, nil
}

// AnonymousPrincipal names a client without credentials.
const AnonymousPrincipal = "anonymous"

// StaticPasswords maps tenants to the SHA-256 digests of their configured SASL PLAIN passwords. They are compared in
// constant time, also for unknown users.
type StaticPasswords map[string][sha256.Size]byte

// verify checks the password and returns an identity with full access to the tenant named by user.
func (p StaticPasswords) verify(user, password string) (Client, error) {
	want, known := p[user]
	got := sha256.Sum256([]byte(password))
	same := subtle.ConstantTimeCompare(got[:], want[:]) == 1
	if !known || !same {
		return Client{}, ErrBadCredentials
	}
	return Client{Source: &auth.Identity{Tenant: user, Principal: user}, FullAccess: true}, nil
}
