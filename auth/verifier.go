package auth

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// KeySource provides tenants' public keys. Implementations are safe for concurrent use.
type KeySource interface {
	// Keys returns a tenant's keys, with the current signing key first. The slice must not be modified. The error
	// matches ErrUnknownTenant if the tenant does not exist. Any other error means that the keys are temporarily
	// unavailable.
	Keys(ctx context.Context, tenant string) ([]Key, error)
}

// Identity is an authenticated principal. It is shared and immutable. Formatting it does not reveal the token.
type Identity struct {
	Tenant      string
	Incarnation uint64 // distinguishes the tenant from a later one with the same name
	Principal   string // sub
	Actor       string // act.sub: the party acting on behalf of the principal, if any
	Audience    string
	Grants      *Grants
	Address     netip.Addr // of the client; see From
	Issued      time.Time
	Expires     time.Time // connections authenticated earlier may outlive it
	// Token is the original token, kept for forwarding requests. It must never appear in a log, response or file.
	Token   string            `json:"-"`
	Key     ed25519.PublicKey // the key that verified Token
	Origin  *Origin           // nil if the permissions do not depend on access rules
	Session Session           `json:"-"` // nil if the identity never changes
}

// Session keeps an identity up to date as credentials and access rules change.
type Session interface {
	Current() (*Identity, error)
}

// Current returns the identity with its present permissions, or ErrRevoked or ErrLoginEnded. Call it before authorizing
// a request, and for long-running requests whenever the metadata changes and at LoginEnd. While nothing changes, it
// returns the same pointer and does not lock. It is safe for concurrent use.
func (i *Identity) Current() (*Identity, error) {
	if i.Session == nil {
		return i, nil
	}
	return i.Session.Current()
}

// CurrentAt is like Current for a request that must not outlive its token. Its error is for the client.
func (i *Identity) CurrentAt(now time.Time) (*Identity, error) {
	current, err := i.Current()
	if err != nil || !current.Expires.IsZero() && now.After(current.Expires) {
		return nil, errcode.New(errcode.AuthenticationFailed, "the credential has expired or was revoked")
	}
	return current, nil
}

// earlierLoginSeconds is the default length of a login in release 0.3.0, whose tokens do not have its end.
const earlierLoginSeconds = 12 * 60 * 60

// LoginEnd returns the Unix time at which the identity's login ends, or 0 if it does not come from a login.
func (i *Identity) LoginEnd() int64 {
	switch o := i.Origin; {
	case o == nil:
		return 0
	case o.LoginExpires == 0 && o.Login != "":
		return i.Issued.Unix() + earlierLoginSeconds
	default:
		return o.LoginExpires
	}
}

// String returns the tenant, principal and actor.
func (i Identity) String() string {
	s := i.Tenant + "/" + i.Principal
	if i.Actor != "" {
		s += " by " + i.Actor
	}
	return s
}

// GoString keeps the token out of %#v output.
func (i Identity) GoString() string { return i.String() }

// VerifierOptions configures a Verifier.
type VerifierOptions struct {
	// Audience is the aud claim that tokens must have. Required.
	Audience string
	// Keys provides the tenants' public keys. Required.
	Keys KeySource
	// CacheBytes limits the cache of verified tokens. The default is 16 MiB, and a negative value disables the cache.
	CacheBytes int
	// Now defaults to time.Now.
	Now func() time.Time
}

const defaultCacheBytes = 16 << 20

func (o VerifierOptions) withDefaults() VerifierOptions {
	if o.CacheBytes == 0 {
		o.CacheBytes = defaultCacheBytes
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return o
}

func (o VerifierOptions) validate() error {
	if o.Audience != AudienceBroker && o.Audience != AudienceControlPlane {
		return fmt.Errorf("auth: invalid audience %q", o.Audience)
	}
	if o.Keys == nil {
		return errors.New("auth: VerifierOptions.Keys is required")
	}
	return nil
}

// Verifier verifies tokens for one audience. It is safe for concurrent use.
type Verifier struct {
	opts  VerifierOptions
	cache *tokenCache
}

// NewVerifier returns a Verifier, or an error if opts is invalid.
func NewVerifier(opts VerifierOptions) (*Verifier, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	return &Verifier{opts: opts, cache: newTokenCache(opts.CacheBytes)}, nil
}

// Verify checks that token is valid for tenant and returns its identity. Checks run in the order of the Reason
// constants and stop at the first failure. ctx applies to fetching keys.
//
// Every error is a *CredentialError with the same message. Use ReasonOf or DetailOf to log the cause.
//
// A verified token is cached until it expires, its signing key is removed, or its tenant is deleted.
func (v *Verifier) Verify(ctx context.Context, tenant, token string) (*Identity, error) {
	if len(token) > MaxTokenBytes || len(tenant) > ids.MaxNameLength {
		_, credErr := parseToken(token)
		if credErr == nil {
			credErr = reject(ReasonUnknownTenant, errors.New("invalid tenant name"))
		}
		return nil, credErr
	}
	now, id := v.opts.Now(), cacheKey(token)
	// A cache hit skips validateClaims, so it must compare the tenant too: two tenants may have the same key.
	if e, ok := v.cache.get(id, now); ok && e.identity.Tenant == tenant {
		keys, credErr := v.tenantKeys(ctx, tenant)
		if credErr != nil {
			return nil, credErr
		}
		if slices.ContainsFunc(keys, func(k Key) bool {
			return k.Incarnation == e.identity.Incarnation && e.key.Equal(k.Public)
		}) {
			return e.identity, nil
		}
		v.cache.remove(id)
	}
	p, credErr := parseToken(token)
	if credErr != nil {
		return nil, credErr
	}
	keys, credErr := v.tenantKeys(ctx, tenant)
	if credErr != nil {
		return nil, credErr
	}
	key, ok := p.findSigningKey(keys)
	if !ok {
		return nil, reject(ReasonSignature, nil)
	}
	identity, credErr := v.validateClaims(p, tenant, token, now)
	if credErr != nil {
		return nil, credErr
	}
	identity.Incarnation, identity.Key = key.Incarnation, key.Public
	v.cache.put(id, cacheEntry{identity: identity, key: key.Public})
	return identity, nil
}

// CachedTenant returns the tenant of a token that Verify has cached, or "". The token must still be verified.
func (v *Verifier) CachedTenant(token string) string {
	if e, ok := v.cache.get(cacheKey(token), v.opts.Now()); ok {
		return e.identity.Tenant
	}
	return ""
}

// tenantKeys validates the tenant name and fetches the tenant's public keys.
func (v *Verifier) tenantKeys(ctx context.Context, tenant string) ([]Key, *CredentialError) {
	if !ids.ValidName(tenant) {
		return nil, reject(ReasonUnknownTenant, errors.New("invalid tenant name"))
	}
	keys, err := v.opts.Keys.Keys(ctx, tenant)
	switch {
	case errors.Is(err, ErrUnknownTenant):
		return nil, reject(ReasonUnknownTenant, err)
	case err != nil:
		return nil, reject(ReasonKeysUnavailable, err)
	case len(keys) == 0:
		return nil, reject(ReasonSignature, errors.New("the tenant has no keys"))
	}
	return keys, nil
}

// validateClaims checks the issuer, audience, validity period, tenant and permissions of a correctly signed token,
// and returns its identity.
func (v *Verifier) validateClaims(p *parsedToken, tenant, token string, now time.Time) (*Identity, *CredentialError) {
	c := &p.claims
	if c.Issuer != Issuer {
		return nil, reject(ReasonIssuer, nil)
	}
	if c.Audience != v.opts.Audience {
		return nil, reject(ReasonAudience, nil)
	}
	expires, issued := time.Unix(c.Expires, 0), time.Unix(c.Issued, 0)
	if !now.Before(expires.Add(Leeway)) {
		return nil, reject(ReasonExpired, fmt.Errorf("at %s", expires.UTC().Format(time.RFC3339)))
	}
	latest := now.Add(Leeway)
	if c.NotBefore != nil && time.Unix(*c.NotBefore, 0).After(latest) {
		return nil, reject(ReasonNotYetValid, errors.New("nbf"))
	}
	if issued.After(latest) {
		return nil, reject(ReasonNotYetValid, errors.New("iat"))
	}
	if c.Tenant != tenant {
		return nil, reject(ReasonTenant, nil)
	}
	permissions, err := ParsePermissions(c.Permissions)
	if err != nil {
		return nil, reject(ReasonPermissions, err)
	}
	id := &Identity{
		Tenant: c.Tenant, Principal: c.Principal, Audience: c.Audience, Grants: NewGrants(c.Tenant, permissions),
		Issued: issued, Expires: expires, Token: token, Origin: c.Origin,
	}
	if c.Act != nil {
		id.Actor = c.Act.Principal
	}
	return id, nil
}
