package api

import (
	"net/http"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/errcode"
)

// authMode selects how a route authenticates its callers.
type authMode uint8

const (
	authNone       authMode = iota // no authentication
	authPathTenant                 // a token issued by the tenant in the path
	authAnyTenant                  // a token issued by any tenant, for cluster-wide resources
	authOperator                   // like authAnyTenant, for operators acting on the tenant in the path
	// authTenantOrOperator is like authPathTenant, but also treats a holder of tenant.manage on the cluster as an
	// administrator of the tenant. A new tenant gets its first user or identity provider this way.
	authTenantOrOperator
)

// Values of the "reason" label of the rejected-requests metric.
const (
	rejectMissing   = "missing_token"
	rejectMalformed = "malformed_token"
	rejectInvalid   = "invalid_token"
	rejectTenant    = "tenant_mismatch"
	rejectForbidden = "forbidden"
)

// bearerToken extracts the token from the Authorization header. Unless there is exactly one bearer token, it returns
// a rejection reason instead.
func bearerToken(h http.Header) (token, reason string) {
	values := h.Values("Authorization")
	if len(values) == 0 {
		return "", rejectMissing
	}
	scheme, rest, _ := strings.Cut(values[0], " ")
	token = strings.TrimSpace(rest)
	if len(values) > 1 || !strings.EqualFold(scheme, "Bearer") || token == "" || strings.ContainsAny(token, " \t,") {
		return "", rejectMalformed
	}
	return token, ""
}

// authenticate verifies the bearer token and sets c.identity. All invalid tokens get the same 401 response.
func (s *Server) authenticate(c *call) error {
	if c.route.auth == authNone {
		return nil
	}
	token, reason := bearerToken(c.request.Header)
	if reason != "" {
		return c.reject(reason, "")
	}
	tenant := c.params["tenant"]
	if c.route.auth != authPathTenant {
		unverified, err := auth.ParseUnverified(token)
		if err != nil {
			return c.reject(rejectMalformed, auth.DetailOf(err))
		}
		tenant = unverified.Tenant // unverified; only selects the verification keys
	}
	id, err := s.opts.Verifier.Verify(c.ctx, tenant, token)
	if errcode.Of(err) == errcode.Overloaded {
		return credentialUnconfirmed()
	}
	if err != nil {
		return c.rejectToken(tenant, token, err)
	}
	id = id.From(c.actor().Address)
	c.identity, c.verified = id, id
	return c.chargeConnection(id)
}

// chargeConnection charges the request's connection to id. Beyond id's share, the connection closes after the response.
func (c *call) chargeConnection(id *auth.Identity) error {
	if err := connlimit.MarkAuthenticated(c.request.Context(), id.Owner()); err != nil {
		c.writer.Header().Set("Connection", "close")
		return newError(http.StatusServiceUnavailable, codeUnavailable, "%s", err)
	}
	return nil
}

// refresh loads the latest image and the caller's current permissions.
func (c *call) refresh() error {
	c.image = c.server.opts.Controller.Image()
	if c.verified == nil {
		return nil
	}
	id, err := c.verified.Current()
	if err != nil || !c.image.HasTenant(id.Tenant, id.Incarnation) {
		return c.reject(rejectInvalid, auth.ReasonRevoked.String())
	}
	c.identity = id
	switch tenant := c.params["tenant"]; {
	case c.route.auth != authTenantOrOperator:
	case id.Grants.AllowedCluster(auth.TenantManage) && c.image.Tenant(tenant) != nil:
		operator := *id
		operator.Grants = auth.NewGrants(tenant,
			append(auth.Expand(auth.TenantAdminPermissions(tenant)), id.Grants.Permissions()...))
		c.identity = &operator
	case id.Tenant != tenant:
		return c.reject(rejectTenant, "")
	}
	return nil
}

// rejectToken classifies and records a token verification error, and returns the error to send to the client.
func (c *call) rejectToken(tenant, token string, err error) error {
	claimed, bad := auth.ParseUnverified(token)
	reason := rejectInvalid
	switch {
	case auth.ReasonOf(err) == auth.ReasonKeysUnavailable:
		return unavailable()
	case auth.ReasonOf(err) == auth.ReasonMalformed:
		reason = rejectMalformed
	case bad == nil && claimed.Tenant != tenant && c.server.opts.Controller.Image().Tenant(tenant) != nil:
		reason = rejectTenant
	}
	actor := c.actor()
	actor.Tenant, actor.Principal = tenant, claimed.Principal
	c.server.recordFailure(actor, reason, auth.DetailOf(err))
	return unauthenticated()
}

// reject records an authentication failure and returns a 401 error.
func (c *call) reject(reason, detail string) error {
	c.server.recordFailure(c.actor(), reason, detail)
	return unauthenticated()
}

// forbid counts and logs an authorization failure and returns a 403 error.
func (c *call) forbid(perm auth.Action, object string) error {
	c.server.metrics.rejected.WithLabelValues(rejectForbidden).Inc()
	c.server.opts.Audit.Denied(c.actor(), perm.String(), object)
	err := forbidden(perm.String(), object)
	if note := c.identity.Grants.Note(); note != "" {
		err.message += "; " + note
	}
	return err
}

// authorizeCluster checks that the caller may perform action a on the cluster.
func (c *call) authorizeCluster(a auth.Action) error {
	if c.identity.Grants.AllowedCluster(a) {
		return nil
	}
	return c.forbid(a, "cluster:*")
}

// authorizeOperator checks that the tenant in the path exists and that the caller has tenant.manage on the cluster.
// The error does not reveal to an unauthorized caller whether another tenant exists.
func (c *call) authorizeOperator() error {
	tenant := c.params["tenant"]
	if c.image.Tenant(tenant) == nil {
		return c.reject(rejectInvalid, "tenant does not exist")
	}
	if c.identity.Grants.AllowedCluster(auth.TenantManage) {
		return nil
	}
	if c.identity.Tenant != tenant {
		return c.reject(rejectTenant, "")
	}
	return c.forbid(auth.TenantManage, "cluster:*")
}

// authorizeTenant checks that the caller may manage the tenant in the path.
func (c *call) authorizeTenant() error {
	tenant := c.params["tenant"]
	if c.identity.Grants.AllowedTenant(auth.TenantManage, tenant) {
		return nil
	}
	return c.forbid(auth.TenantManage, "tenant:"+tenant)
}

// authorizeNamespace checks that the caller may manage the namespace.
func (c *call) authorizeNamespace(namespace string) error {
	tenant := c.params["tenant"]
	if c.identity.Grants.AllowedNamespace(auth.NamespaceManage, tenant, namespace) {
		return nil
	}
	return c.forbid(auth.NamespaceManage, "namespace:"+tenant+"/"+truncate(namespace))
}

// authorizeStream checks that the caller may manage the stream, and that no ACL denies the Kafka operation op on it.
func (c *call) authorizeStream(op auth.Action, namespace, stream string) error {
	tenant, g := c.params["tenant"], c.identity.Grants
	object := "stream:" + tenant + "/" + truncate(namespace) + "/" + truncate(stream)
	switch {
	case !g.Allowed(auth.StreamManage, tenant, namespace, stream):
		return c.forbid(auth.StreamManage, object)
	case g.DeniedTopic(op, namespace, stream):
		return c.forbid(op, object+", which an ACL denies")
	}
	return nil
}

// authorizeAny checks that the caller may perform action a on at least one matching object in the tenant. List
// endpoints call it first and then filter each item. desc describes the objects in the error message.
func (c *call) authorizeAny(a auth.Action, desc string, match func(auth.Object) bool) error {
	for _, p := range c.identity.Grants.Permissions() {
		if p.Action == a && p.Object.Tenant == c.params["tenant"] && match(p.Object) {
			return nil
		}
	}
	return c.forbid(a, desc)
}

// truncate shortens a client-supplied string for use in an error message or log.
func truncate(s string) string {
	const maxBytes = 128
	if len(s) <= maxBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxBytes], "") + "…"
}
