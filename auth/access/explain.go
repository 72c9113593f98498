package access

import (
	"context"
	"net/netip"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// Explain decides whether a principal at an address may do what want describes. rule is the policy that allows or
// denies it, or nil if none applies. origin has the groups and the alias of a person, and is otherwise zero. Explain
// fails only if ctx is done.
func (a *Authority) Explain(
	ctx context.Context, m *metadata.Image, tenant, principal string, origin auth.Origin, from netip.Addr,
	want auth.Permission,
) (allowed bool, rule *metadata.Policy, _ error) {
	origin.Unrestricted = true
	allowed = a.grantsOf(m, &auth.Identity{Tenant: tenant, Principal: principal, Origin: &origin}).From(from).Allows(want)
	subjects := m.SubjectsOf(tenant, principal, GroupSubjects(origin.Issuer, origin.Groups)...)
	if !allowed { // only the denials of these subjects apply
		subjects = append(subjects, m.SubjectsOf(tenant, origin.Alias)...)
		if hasUnknownGroups(m, tenant, &origin) {
			subjects = append(subjects, subjectsOfAllGroups(m, tenant, origin.Issuer)...)
		}
	}
	// The deciding rule is found by evaluating each on its own, so that the explanation cannot disagree with the
	// evaluator. A denial decides if it overrides a grant of exactly want.
	for _, subject := range append(subjects, auth.AllUsers) {
		for p := range m.PoliciesOf(tenant, subject) {
			if err := ctx.Err(); err != nil {
				return false, nil, err
			}
			r, err := auth.ParseRule(p.Action, p.Object)
			if err != nil || r.Deny == allowed || subject == auth.AllUsers && !r.Object.IsKafka() {
				continue
			}
			var held []auth.Permission
			if r.Deny {
				held = []auth.Permission{want}
			} else if r.IsPermission() {
				held = auth.Expand([]auth.Permission{r.Permission})
			}
			acls := auth.NewACLs(tenant, []auth.Rule{r})
			if auth.NewGrants(tenant, held).WithACLs(acls).From(from).Allows(want) == allowed {
				return allowed, p, nil
			}
		}
	}
	return allowed, nil, nil
}

// NoteFor returns auth.Grants.Note for the arguments of Explain, or auth.OnlyACLsNote if that applies.
func (a *Authority) NoteFor(m *metadata.Image, tenant, principal string, origin auth.Origin) string {
	if a.kafka.allowsEveryone(tenant) {
		return auth.OnlyACLsNote
	}
	origin.Unrestricted = true
	return a.grantsOf(m, &auth.Identity{Tenant: tenant, Principal: principal, Origin: &origin}).Note()
}
