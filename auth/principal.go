package auth

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/metadata"
)

// ExternalPrincipal returns the principal for a subject of an OpenID Connect issuer.
func ExternalPrincipal(issuer, subject string) string {
	sum := sha256.Sum256([]byte(issuer + "|" + subject))
	return hex.EncodeToString(sum[:])
}

// GroupSubject returns the name that access rules use for a value of an issuer's groups claim. It includes the issuer,
// so that one provider cannot claim the groups of another.
func GroupSubject(issuer, group string) string { return "group:" + issuer + "#" + group }

// IsPrincipal reports whether subject has the form of a user, of an external principal or of a provider's group.
func IsPrincipal(subject string) bool {
	return metadata.IsExternalPrincipal(subject) || strings.HasPrefix(subject, metadata.UserPrefix) ||
		strings.HasPrefix(subject, "group:")
}

// TenantAdminPermissions returns the permissions to manage a tenant, its data and its access rules.
func TenantAdminPermissions(tenant string) []Permission {
	o := Object{Kind: TenantObject, Tenant: tenant}
	return []Permission{{TenantManage, o}, {RBACView, o}, {RBACPolicyManage, o}, {RBACAssignmentManage, o}}
}

// ClusterAdminPermissions returns the permissions to manage nodes and to create and delete tenants.
func ClusterAdminPermissions() []Permission {
	o := Object{Kind: ClusterObject}
	return []Permission{{TenantManage, o}, {NodeView, o}, {NodeManage, o}}
}

// Owner returns the account that the identity's use of shared resources is charged to.
func (i *Identity) Owner() budget.Owner {
	return budget.Owner{Tenant: i.Tenant, User: strings.TrimPrefix(i.Principal, metadata.UserPrefix)}
}
