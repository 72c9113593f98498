package api

import (
	"net/http"
	"strings"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
)

// authMode selects how a route authenticates its callers.
type authMode uint8

const (
	authNone       authMode = iota // no authentication
	authPathTenant                 // a token issued by the tenant in the path
	authAnyTenant                  // a token issued by any tenant, for cluster-wide resources
	authOperator                   // like authAnyTenant, for operators acting on the tenant in the path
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
		return s.reject(reason, c.params["tenant"], "")
	}
	tenant := c.params["tenant"]
	if c.route.auth != authPathTenant {
		unverified, err := auth.ParseUnverified(token)
		if err != nil {
			return s.reject(rejectMalformed, "", auth.DetailOf(err))
		}
		tenant = unverified.Tenant // unverified; only selects the verification keys
	}
	id, err := s.opts.Verifier.Verify(c.ctx, tenant, token)
	if err != nil {
		return s.rejectToken(tenant, token, err)
	}
	c.identity = id
	return nil
}

// rejectToken classifies a token verification error and returns the error to send to the client.
func (s *Server) rejectToken(tenant, token string, err error) error {
	reason := auth.ReasonOf(err)
	if reason == auth.ReasonKeysUnavailable {
		return unavailable()
	}
	if reason == auth.ReasonMalformed {
		return s.reject(rejectMalformed, tenant, auth.DetailOf(err))
	}
	if unverified, bad := auth.ParseUnverified(token); bad == nil && unverified.Tenant != tenant &&
		s.opts.Controller.Image().Tenant(tenant) != nil {
		return s.reject(rejectTenant, tenant, auth.DetailOf(err))
	}
	return s.reject(rejectInvalid, tenant, auth.DetailOf(err))
}

// reject counts and logs an authentication failure and returns a 401 error. detail is logged, so it must not contain
// any part of the credential.
func (s *Server) reject(reason, tenant, detail string) error {
	s.metrics.rejected.WithLabelValues(reason).Inc()
	s.peerLog.Info("authentication failed", zap.String("reason", reason), zap.String("tenant", truncate(tenant)),
		zap.String("detail", detail))
	return unauthenticated()
}

// forbid counts and logs an authorization failure and returns a 403 error.
func (c *call) forbid(perm auth.Action, object string) error {
	c.server.metrics.rejected.WithLabelValues(rejectForbidden).Inc()
	c.server.peerLog.Info("permission denied",
		zap.String("tenant", c.identity.Tenant), zap.String("principal", c.identity.Principal),
		zap.Stringer("permission", perm), zap.String("object", object))
	return forbidden(perm.String(), object)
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
		return c.server.reject(rejectInvalid, tenant, "tenant does not exist")
	}
	if c.identity.Grants.AllowedCluster(auth.TenantManage) {
		return nil
	}
	if c.identity.Tenant != tenant {
		return c.server.reject(rejectTenant, tenant, "")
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

// authorizeStream checks that the caller may manage the stream.
func (c *call) authorizeStream(namespace, stream string) error {
	tenant := c.params["tenant"]
	if c.identity.Grants.Allowed(auth.StreamManage, tenant, namespace, stream) {
		return nil
	}
	return c.forbid(auth.StreamManage, "stream:"+tenant+"/"+truncate(namespace)+"/"+truncate(stream))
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
