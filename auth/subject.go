package auth

import "slices"

// AllowedSubject reports whether a is allowed on a subject of the schema registry, or on all subjects if the name is
// empty. tenant.manage allows every action on them.
func (g *Grants) AllowedSubject(a Action, tenant, subject string) bool {
	if !g.appliesTo(tenant, a) || !actions[a].on.has(SubjectObject) {
		return false
	}
	want := Object{Kind: SubjectObject, Tenant: tenant, Leaf: subject, Prefix: subject == ""}
	return g.onTenant.has(TenantManage) ||
		slices.ContainsFunc(g.subjects, func(p Permission) bool { return p.Action == a && p.Object.Contains(want) })
}

// AllowedAnySubject reports whether some action is allowed on some subject.
func (g *Grants) AllowedAnySubject(tenant string) bool {
	return g.appliesTo(tenant, SchemaRead) && (g.onTenant.has(TenantManage) || len(g.subjects) > 0)
}

// SubjectPermissions returns permissions from which NewGrants reproduces every decision of AllowedSubject and
// AllowedAnySubject. A list is enough, because only Kafka ACLs can deny or name a host (see Rule).
func (g *Grants) SubjectPermissions(tenant string) []Permission {
	switch {
	case !g.appliesTo(tenant, SchemaRead):
		return nil
	case g.onTenant.has(TenantManage):
		return []Permission{{Action: TenantManage, Object: Object{Kind: TenantObject, Tenant: tenant}}}
	default:
		return slices.Clone(g.subjects)
	}
}
