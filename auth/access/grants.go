package access

import (
	"slices"
	"strings"
	"sync"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// PermissionsOf returns the permissions that policies grant to a principal, its groups and their roles. It does not
// add the permissions that those imply.
func PermissionsOf(m *metadata.Image, tenant, principal string, groups ...string) (perms []auth.Permission) {
	seen := map[auth.Permission]bool{}
	for _, s := range m.SubjectsOf(tenant, principal, groups...) {
		for p := range m.PoliciesOf(tenant, s) {
			perm, err := auth.ParsePermission(p.Action + ":" + p.Object)
			if err == nil && !seen[perm] {
				seen[perm] = true
				perms = append(perms, perm)
			}
		}
	}
	return perms
}

// MayManagePrincipal reports whether the holder of g may create, change or revoke a principal's credentials. Setting a
// secret gives access to the principal's permissions. The holder therefore needs tenant.manage, and must have or be
// able to grant every permission that tenant.manage does not imply. The principal need not exist yet.
// The same applies to each of the other subjects.
func MayManagePrincipal(m *metadata.Image, g *auth.Grants, tenant, principal string, others ...string) bool {
	exceeds := func(p auth.Permission) bool {
		return p.Action != auth.GroupConsume && p.Action != auth.GroupManage && !p.Object.IsKafka() &&
			!g.Holds(p) && !g.MayGrant(p)
	}
	return g.AllowedTenant(auth.TenantManage, tenant) &&
		!slices.ContainsFunc(PermissionsOf(m, tenant, principal, others...), exceeds)
}

// maxCachedPermissions limits a grantCache to about 16 MiB.
const maxCachedPermissions = 64 << 10

// grantCache shares compiled permissions between the sessions of a principal. It is emptied when it is full and when
// the access rules change.
type grantCache struct {
	mu          sync.Mutex
	version     uint64
	entries     map[grantKey]*auth.Grants
	permissions int
}

type grantKey struct {
	tenant, principal, groups string
	limit                     *auth.Grants // nil if unrestricted
}

// get returns the permissions that id has in m.
func (c *grantCache) get(m *metadata.Image, id *auth.Identity) *auth.Grants {
	if id.Origin == nil {
		return id.Grants
	}
	groups := make([]string, len(id.Origin.Groups))
	for i, name := range id.Origin.Groups {
		groups[i] = auth.GroupSubject(id.Origin.Issuer, name)
	}
	key := grantKey{tenant: id.Tenant, principal: id.Principal, groups: strings.Join(groups, "\x00")}
	if !id.Origin.Unrestricted {
		key.limit = id.Grants
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil || c.version != m.AccessVersion() || c.permissions > maxCachedPermissions {
		c.version, c.entries, c.permissions = m.AccessVersion(), map[grantKey]*auth.Grants{}, 0
	}
	if c.entries[key] == nil {
		held := auth.Expand(PermissionsOf(m, id.Tenant, id.Principal, groups...))
		if !id.Origin.Unrestricted {
			held = auth.Restrict(held, key.limit.Permissions())
		}
		const entryOverhead = 8
		c.entries[key] = auth.NewGrants(id.Tenant, held)
		c.permissions += entryOverhead + len(held) + len(groups) + len(key.limit.Permissions())
	}
	return c.entries[key]
}
