package api

import (
	"cmp"
	"net/http"
	"net/netip"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

func explainRoute() route {
	return route{
		method: http.MethodGet, path: "/v1/tenants/{tenant}/rbac/explain",
		auth: authPathTenant, perm: "rbac.view on the tenant, unless the subject is the caller",
		summary: "Explain whether a subject has a permission", handle: explainPermission,
		query: []parameter{
			{name: "subject", description: "A principal, role or group. The default is the caller.", schema: stringSchema},
			{name: "permission", description: "ACTION:OBJECT, for one resource. Required.", schema: stringSchema},
			{name: "host", description: "The client's IP address. The default is the caller's.", schema: stringSchema},
		},
		responses: map[int]any{http.StatusOK: apitypes.Explanation{}},
	}
}

func explainPermission(c *call) (response, error) {
	subject, subjectErr := c.query("subject")
	permission, permissionErr := c.query("permission")
	host, hostErr := c.query("host")
	if err := cmp.Or(subjectErr, permissionErr, hostErr, required("permission", permission)); err != nil {
		return response{}, err
	}
	tenant := c.params["tenant"]
	subject = cmp.Or(subject, c.identity.Principal)
	if subject != c.identity.Principal && !c.identity.Grants.AllowedTenant(auth.RBACView, tenant) {
		return response{}, c.forbid(auth.RBACView, "tenant:"+tenant)
	}
	want, err := auth.ParsePermission(permission)
	if err != nil {
		return response{}, err
	}
	from, err := netip.ParseAddr(cmp.Or(host, c.identity.Address.String()))
	switch o := want.Object; {
	case err != nil:
		return response{}, badRequest("host must be an IP address")
	case o.Tenant != "" && o.Tenant != tenant:
		return response{}, badRequest("object %s does not belong to tenant %s", truncate(o.String()), tenant)
	case o.Prefix || o.Namespace == auth.Any || o.Name == auth.Any || o.Kind == auth.GroupObject && o.Leaf == auth.Any:
		return response{}, badRequest("object %s is a pattern: name one resource", truncate(o.String()))
	}
	out := apitypes.Explanation{Subject: subject, Permission: permission, Host: from.String()}
	origin, note := c.originToExplain(subject)
	out.Note = cmp.Or(note, c.server.opts.Access.NoteFor(c.image, tenant, subject, origin))
	allowed, rule, err := c.server.opts.Access.Explain(c.ctx, c.image, tenant, subject, origin, from, want)
	if out.Allowed = allowed; rule != nil {
		out.Rule = &apitypes.Policy{Subject: rule.Subject, Object: rule.Object, Action: rule.Action}
	}
	return ok(out), err
}

// originToExplain returns the groups and the alias of a person: those of the caller's own token, or else those of the
// login that ends last. note is set if they are unknown.
func (c *call) originToExplain(subject string) (origin auth.Origin, note string) {
	if subject == c.identity.Principal && c.identity.Origin != nil {
		return *c.identity.Origin, ""
	}
	if !metadata.IsExternalPrincipal(subject) {
		return origin, ""
	}
	note = "this person has no login, so the rules of their groups and user name are not included"
	var expires int64
	for l, o := range c.liveLogins(subject) {
		if l.Expires > expires {
			origin, expires, note = *o, l.Expires, ""
		}
	}
	return origin, note
}
