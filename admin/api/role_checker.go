package api

import "maps"

// roleChecker determines whether all of a role's policies, including inherited ones, are within a scope. It memoizes
// results, so checking many roles visits each role and grouping only once, even with chains and cycles.
type roleChecker struct {
	scope    scope
	resolved map[string]policyFlags // final results by role
}

// policyFlags summarizes the direct and inherited policies of a role.
type policyFlags uint8

const (
	hasPolicy           policyFlags = 1 << iota // the role has at least one policy
	hasPolicyOutOfScope                         // at least one policy is outside the scope
)

func (s scope) newRoleChecker() *roleChecker {
	return &roleChecker{scope: s, resolved: map[string]policyFlags{}}
}

// coversRole reports whether all of role's policies are within the scope. A role with no policies could be given any
// later, so it requires tenant-wide scope. coversRole fails only if the request is canceled.
func (v *roleChecker) coversRole(role string) (bool, error) {
	f, exists := v.resolved[role]
	if !exists {
		if err := v.resolve(role); err != nil {
			return false, err
		}
		f = v.resolved[role]
	}
	return f&hasPolicyOutOfScope == 0 && (f&hasPolicy != 0 || v.scope.tenantWide), nil
}

// resolve computes the flags of role and of every unresolved role it inherits from. A breadth-first search collects
// each role's direct flags, which are then propagated back to the inheriting roles until nothing changes.
func (v *roleChecker) resolve(role string) error {
	c := v.scope.call
	tenant := c.params["tenant"]
	found, users := []string{role}, map[string][]string{}
	flags := map[string]policyFlags{role: 0} // provisional flags of the roles found by this search
	for i := 0; i < len(found); i++ {
		if err := c.request.Context().Err(); err != nil {
			return err
		}
		subject := found[i]
		f := v.directFlags(tenant, subject)
		for g := range c.image.RolesOf(tenant, subject) {
			if before, exists := v.resolved[g.Role]; exists {
				f |= before
				continue
			}
			if _, exists := flags[g.Role]; !exists {
				flags[g.Role] = 0
				found = append(found, g.Role)
			}
			users[g.Role] = append(users[g.Role], subject)
		}
		flags[subject] = f
	}
	for changed := found; len(changed) > 0; {
		last := len(changed) - 1
		r := changed[last]
		changed = changed[:last]
		for _, u := range users[r] {
			if f := flags[u] | flags[r]; f != flags[u] {
				flags[u] = f
				changed = append(changed, u)
			}
		}
	}
	maps.Copy(v.resolved, flags)
	return nil
}

// directFlags summarizes the policies that name subject directly.
func (v *roleChecker) directFlags(tenant, subject string) (f policyFlags) {
	for p := range v.scope.call.image.PoliciesOf(tenant, subject) {
		f |= hasPolicy
		if !v.scope.coversPolicy(p) {
			return f | hasPolicyOutOfScope
		}
	}
	return f
}
