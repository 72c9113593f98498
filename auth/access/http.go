package access

import (
	"cmp"
	"net/http"
	"net/netip"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

var errNoCredential = errcode.New(errcode.AuthenticationFailed,
	"send a user and its secret with Basic authentication, or a Bearer token")

// HTTPListener describes which clients a listener accepts, besides those with a password or a token.
type HTTPListener struct {
	AnonymousTenant  string // of the clients without credentials; empty rejects them
	Certificates     bool   // a verified client certificate names a user
	BindCertificates bool   // a password or token must come with a client certificate of the same principal
}

// HTTPAuthenticator accepts the same clients over HTTP as over Kafka. Basic authentication stands for SASL PLAIN, and
// a Bearer token for OAUTHBEARER. It is safe for concurrent use.
type HTTPAuthenticator struct {
	users    *Authenticator
	listener HTTPListener
}

// NewHTTPAuthenticator returns an authenticator for users. l decides about anonymous clients and certificates.
func NewHTTPAuthenticator(users *Authenticator, l HTTPListener) *HTTPAuthenticator {
	return &HTTPAuthenticator{users: users, listener: l}
}

// Authenticate implements the Authenticator of packages schemas and httpproto.
func (a *HTTPAuthenticator) Authenticate(
	r *http.Request, from netip.Addr,
) (*auth.Identity, metadata.ClientCredential, error) {
	return a.AuthenticateSigned(r, from, nil, nil)
}

// AuthenticateSigned is like Authenticate, but also accepts the signature of r, which may be nil. If that names a user,
// body must be the whole body of r.
func (a *HTTPAuthenticator) AuthenticateSigned(
	r *http.Request, from netip.Addr, signature *Signature, body []byte,
) (_ *auth.Identity, _ metadata.ClientCredential, err error) {
	var id Client
	claimed := &auth.Identity{Address: from}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	hasCertificate := r.TLS != nil && len(r.TLS.VerifiedChains) > 0
	user, password, isBasic := r.BasicAuth()
	if isBasic && user == "" && password == "" {
		// Some clients send the header even if they have no credentials.
		scheme, isBasic = "", false
	}
	if signature != nil && !signature.NamesUser() {
		scheme = "" // an AWS SDK cannot send a request without a key, so one that is not ours stands for none
	}
	switch {
	case signature != nil && signature.NamesUser():
		tenant, user := parseKeyID(signature.KeyID)
		claimed.Tenant, claimed.Principal, id.Credential.User = tenant, metadata.UserPrefix+user, user
		if id.Credential.Signature, err = signature.proof(r, body); err == nil {
			at := Attempt{Tenant: tenant, User: user, From: from}
			id.Source, err = a.users.Signatures.Verify(r.Context(), at, id.Credential.Signature)
		}
	case isBasic:
		at := a.users.attempt(from, NameToLog(user, password))
		claimed.Tenant, claimed.Principal = at.Tenant, metadata.UserPrefix+at.User
		id, err = a.users.VerifyPlain(r.Context(), from, user, password)
	case strings.EqualFold(scheme, "Bearer"):
		claimed.Tenant = cmp.Or(r.Header.Get("Felix-Tenant"), r.Header.Get("Target-Sr-Cluster"))
		id, err = a.users.VerifyToken(r.Context(), claimed.Tenant, token)
	case scheme != "":
		err = errNoCredential
	case a.listener.Certificates && hasCertificate:
		id, err = a.users.verifyCertificateWithLatest(r.Context(), r.TLS.PeerCertificates[0])
		for _, cert := range r.TLS.PeerCertificates {
			id.Credential.Certificates += string(cert.Raw)
		}
	case a.listener.AnonymousTenant != "":
		id, err = a.users.anonymous(a.listener.AnonymousTenant, a.listener.AnonymousTenant)
	default:
		return nil, id.Credential, errNoCredential
	}
	// Without this, a stolen password or token would work with any certificate that the listener trusts. A request
	// without an Authorization header has no password or token to check.
	if err == nil && scheme != "" && a.listener.BindCertificates &&
		(!hasCertificate || id.Source.CheckCertificate(r.TLS.PeerCertificates[0]) != nil) {
		err = errcode.New(errcode.AuthenticationFailed, "the client certificate was issued to a different principal")
	}
	if named := r.Header.Get("Felix-Tenant"); err == nil && named != "" && named != id.Source.Tenant {
		err = errcode.New(errcode.AuthenticationFailed,
			"the credential is not of the tenant in Felix-Tenant: name a user as TENANT/USER")
	}
	if err != nil {
		return claimed, metadata.ClientCredential{}, err
	}
	id.Credential.Address = from.String()
	return a.users.withGrants(&id, from), id.Credential, nil
}

// withGrants returns the identity at an address. It turns FullAccess into grants.
func (v *Authenticator) withGrants(id *Client, from netip.Addr) *auth.Identity {
	who := id.Source
	if id.FullAccess {
		who.Grants = v.fullAccessTo(who.Tenant)
	}
	return who.From(from)
}

// fullAccessTo returns the grants of tenant.manage, which depend only on the tenant's name.
func (v *Authenticator) fullAccessTo(tenant string) *auth.Grants {
	cached, ok := v.fullAccess.Load(tenant)
	if !ok {
		all := auth.Permission{Action: auth.TenantManage, Object: auth.Object{Kind: auth.TenantObject, Tenant: tenant}}
		cached, _ = v.fullAccess.LoadOrStore(tenant, auth.NewGrants(tenant, auth.Expand([]auth.Permission{all})))
	}
	grants, _ := cached.(*auth.Grants)
	return grants
}
