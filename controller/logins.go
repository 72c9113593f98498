package controller

import (
	"cmp"
	"crypto/subtle"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// putIssuer stores an issuer. The proposer validates its URLs, because those rules are configurable.
func putIssuer(b *metadata.Builder, c metadata.PutIssuer) error {
	old, err := findTenant(b.Current(), c.Tenant)
	if err != nil {
		return err
	}
	t := withoutIssuer(*old, c.Issuer.URL)
	switch {
	case c.Issuer.Bytes() > metadata.MaxIssuerBytes:
		return errcode.Newf(errcode.InvalidRequest, "the issuer's settings exceed %d bytes", metadata.MaxIssuerBytes)
	case old.Issuer(c.Issuer.URL) != nil && !c.Replace:
		return metadata.Conflictf(metadata.ConflictExists, "issuer %s already exists", c.Issuer.URL)
	case len(t.Issuers) >= metadata.MaxIssuers:
		return errcode.Newf(errcode.PolicyViolation, "tenant %s has reached its limit of %d issuers",
			t.Name, metadata.MaxIssuers)
	}
	t.Issuers = append(t.Issuers, c.Issuer)
	b.PutTenant(t)
	return nil
}

func withoutIssuer(t metadata.Tenant, url string) metadata.Tenant {
	t.Issuers = slices.DeleteFunc(slices.Clone(t.Issuers), func(i metadata.Issuer) bool { return i.URL == url })
	return t
}

var errUnknownIssuer = errcode.New(errcode.ResourceNotFound, "the tenant does not trust this issuer")

func deleteIssuer(b *metadata.Builder, c metadata.DeleteIssuer) error {
	t := b.Current().Tenant(c.Tenant)
	if t.Issuer(c.URL) == nil {
		return errUnknownIssuer
	}
	b.PutTenant(withoutIssuer(*t, c.URL))
	deleteLogins(b, c.Tenant, func(l *metadata.Login) bool { return l.Issuer == c.URL })
	return nil
}

func findLogins(m *metadata.Image, tenant string, match func(*metadata.Login) bool) (found []*metadata.Login) {
	for l := range m.Logins(tenant) {
		if match(l) {
			found = append(found, l)
		}
	}
	return found
}

func deleteLogins(b *metadata.Builder, tenant string, match func(*metadata.Login) bool) {
	for _, l := range findLogins(b.Current(), tenant, match) {
		b.DeleteLogin(l)
	}
}

func (s *state) createLogin(b *metadata.Builder, c metadata.CreateLogin) error {
	l := &c.Login
	if b.Current().Tenant(l.Tenant).Issuer(l.Issuer) == nil {
		return errUnknownIssuer
	}
	if c.Authenticated != 0 && c.Authenticated < b.Current().LastRevocation(l.Tenant, l.Principal, c.Operator).Time() {
		return errcode.Newf(errcode.AuthenticationFailed, "the subject was revoked after the provider issued this token")
	}
	if l.Bytes() > metadata.MaxLoginBytes {
		return errcode.Newf(errcode.InvalidRequest, "the groups and restrictions exceed %d bytes: request fewer "+
			"permissions, or have the identity provider send fewer groups", metadata.MaxLoginBytes)
	}
	deleteLogins(b, l.Tenant, func(o *metadata.Login) bool { return o.Expires <= c.Now })
	if err := checkRuleBytes(b.Current(), l.Bytes()); err != nil {
		return err
	}
	makeRoomForLogin(b, l)
	b.PutLogin(l)
	s.evictLogins(b, l)
	return nil
}

// makeRoomForLogin deletes the logins that expire first, until l fits the limit of its principal.
func makeRoomForLogin(b *metadata.Builder, l *metadata.Login) {
	own := findLogins(b.Current(), l.Tenant, func(o *metadata.Login) bool { return o.Principal == l.Principal })
	total := l.Bytes()
	for _, o := range own {
		total += o.Bytes()
	}
	slices.SortStableFunc(own, byExpiry)
	for ; len(own) >= metadata.MaxSmallLoginsPerPrincipal || total > metadata.MaxLoginBytesPerPrincipal; own = own[1:] {
		total -= own[0].Bytes()
		b.DeleteLogin(own[0])
	}
}

var errLoginEnded = errcode.New(errcode.ResourceNotFound, "the login has ended")

// refreshLogin implements refresh token rotation (RFC 9700, section 4.14.2). A replayed token means that two parties
// have held it. The server cannot know which one is legitimate, so both lose the login.
func refreshLogin(b *metadata.Builder, c metadata.RefreshLogin) error {
	l := b.Current().Login(c.Tenant, c.Principal, c.ID)
	if l == nil {
		return errLoginEnded
	}
	if subtle.ConstantTimeCompare(l.Digest, c.Presented) != 1 {
		b.DeleteLogin(l)
		return cmp.Or(revokeLogin(b, l, c.Now), error(errLoginEnded))
	}
	if len(c.Next) == 0 {
		b.DeleteLogin(l)
		return errLoginEnded
	}
	next := *l
	next.Digest = c.Next
	b.PutLogin(&next)
	return nil
}

// revokeLogin ends the access tokens and sessions of l. To limit the metadata that one principal can create, it revokes
// the whole principal after many replays.
func revokeLogin(b *metadata.Builder, l *metadata.Login, now int64) error {
	r := metadata.Revocation{Tenant: l.Tenant, Principal: l.RevocationName(), At: now}
	if len(loginRevocations(b.Current(), l.Tenant, l.Principal)) >= metadata.MaxLoginsPerPrincipal {
		r.Principal = l.Principal
	}
	return revokePrincipal(b, metadata.RevokePrincipal{Revocation: r})
}

func loginRevocations(m *metadata.Image, tenant, principal string) []*metadata.Revocation {
	prefix := metadata.LoginRevocationPrefix(principal)
	return slices.DeleteFunc(slices.Collect(m.Revocations(tenant)),
		func(r *metadata.Revocation) bool { return !strings.HasPrefix(r.Principal, prefix) })
}

func revokePrincipal(b *metadata.Builder, c metadata.RevokePrincipal) error {
	r := &c.Revocation
	_, err := findTenant(b.Current(), r.Tenant)
	if err := cmp.Or(err, checkSubject("principal", r.Principal)); err != nil {
		return err
	}
	for _, old := range slices.Collect(b.Current().Revocations(r.Tenant)) {
		if old.Expired(r.At) {
			b.DeleteRevocation(old)
		}
	}
	deleteLogins(b, r.Tenant, func(l *metadata.Login) bool { return l.Principal == r.Principal })
	if err := checkRuleBytes(b.Current(), r.Bytes()); err != nil {
		return err
	}
	// The proposer's clock may be slow. An earlier time would make revoked tokens valid again.
	last := b.Current().LastRevocation(r.Tenant, r.Principal, false)
	when := max(r.At, last.Time())
	r.At = max(r.At, last.At+1)
	r.Lead = r.At - when // otherwise each repeat would reject new credentials for one more second
	if r.SparesOperators {
		r.Operators = b.Current().LastRevocation(r.Tenant, r.Principal, true)
	}
	b.PutRevocation(r)
	for _, superseded := range loginRevocations(b.Current(), r.Tenant, r.Principal) {
		b.DeleteRevocation(superseded)
	}
	return nil
}
