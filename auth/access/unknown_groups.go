package access

import (
	"slices"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// hasUnknownGroups reports whether a person may be in any group of their issuer. The denials of all those groups then
// apply, because a person can often omit the claim by dropping a scope.
func hasUnknownGroups(m *metadata.Image, tenant string, o *auth.Origin) bool {
	if len(o.Groups) > 0 || o.Issuer == "" || o.GroupsClaim == auth.ClaimPresent {
		return false
	}
	switch issuer := m.Tenant(tenant).Issuer(o.Issuer); {
	case issuer == nil:
		return true // its sessions are revoked anyway
	case issuer.GroupsClaim == "":
		return false // no sign-in has groups, so there is no denial to avoid
	default:
		return o.GroupsClaim == auth.ClaimWithheld || !issuer.GroupsOptional
	}
}

// subjectsOfAllGroups returns the groups of an issuer that access rules name, and their roles.
func subjectsOfAllGroups(m *metadata.Image, tenant, issuer string) []string {
	prefix := auth.GroupSubject(issuer, "")
	var groups []string
	for p := range m.PoliciesAfter(metadata.Policy{Tenant: tenant, Subject: prefix}) {
		if !strings.HasPrefix(p.Subject, prefix) {
			break
		}
		groups = append(groups, p.Subject)
	}
	for g := range m.GroupingsAfter(metadata.Grouping{Tenant: tenant, User: prefix}) {
		if !strings.HasPrefix(g.User, prefix) {
			break
		}
		groups = append(groups, g.User)
	}
	return m.SubjectsOf(tenant, prefix, slices.Compact(groups)...)
}

// GroupDenials returns the DENY rules of all groups of an issuer, including those of their roles.
func GroupDenials(m *metadata.Image, tenant, issuer string) []auth.Rule {
	return onlyDenials(rulesOf(m, tenant, subjectsOfAllGroups(m, tenant, issuer)...))
}

// describeUnknownGroups names the cause of hasUnknownGroups and its remedy.
func describeUnknownGroups(o *auth.Origin) string {
	if o.GroupsClaim == auth.ClaimWithheld {
		return "every DENY for a group of " + o.Issuer + " applies, because the provider's token did not list the " +
			"groups: have the provider send fewer groups, as text, and sign in again"
	}
	return "every DENY for a group of " + o.Issuer + " applies, because the provider's token had no groups claim: " +
		"sign in with the scope that adds it or, if the provider omits an empty list, repeat felixctl issuer add with " +
		"--groups-optional"
}
