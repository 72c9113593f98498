package metadata

import (
	"iter"
	"slices"
)

// Access rule limits, enforced by the controller.
const (
	MaxPolicies      = 50_000    // per tenant, including Kafka ACLs
	MaxGroupings     = 10_000    // per tenant
	MaxSubjectLength = 1024      // bytes of a subject, user or role
	MaxRuleBytes     = 128 << 20 // total size of all rules in the cluster
)

// Policy allows a subject (a principal, role or group) to perform an action on an object. Object and Action use
// the canonical syntax of auth.ParseRule, in which a Kafka ACL can also deny. A stored Policy is immutable.
type Policy struct {
	Tenant  string
	Subject string
	Object  string
	Action  string

	Owner string `rpc:"-"` // see Builder.ActAs
}

// Bytes returns the policy's size, as counted toward MaxRuleBytes.
func (p *Policy) Bytes() int { return len(p.Tenant) + len(p.Subject) + len(p.Object) + len(p.Action) }

func (p *Policy) compareKey(o *Policy) int {
	return compareNames(p.Tenant, o.Tenant, p.Subject, o.Subject, p.Object, o.Object, p.Action, o.Action)
}

// Grouping assigns a role to a user, which may be a principal, a group or another role. A stored Grouping is
// immutable.
type Grouping struct {
	Tenant string
	User   string
	Role   string

	Owner string `rpc:"-"` // see Builder.ActAs
}

// Bytes returns the grouping's size, as counted toward MaxRuleBytes.
func (g *Grouping) Bytes() int { return len(g.Tenant) + len(g.User) + len(g.Role) }

func (g *Grouping) compareKey(o *Grouping) int {
	return compareNames(g.Tenant, o.Tenant, g.User, o.User, g.Role, o.Role)
}

// HasPolicy reports whether p is stored.
func (m *Image) HasPolicy(p Policy) bool {
	_, exists := m.policies.get(&p)
	return exists
}

// PoliciesAfter iterates over the policies of p.Tenant that sort after p by subject, object and action. An empty
// subject starts at the beginning.
func (m *Image) PoliciesAfter(p Policy) iter.Seq[*Policy] {
	return takeWhile(ascend(m.policies, &p, false), func(q *Policy) bool { return q.Tenant == p.Tenant })
}

// PoliciesOf iterates over the policies of one subject.
func (m *Image) PoliciesOf(tenant, subject string) iter.Seq[*Policy] {
	return takeWhile(ascend(m.policies, &Policy{Tenant: tenant, Subject: subject}, true), func(q *Policy) bool {
		return q.Tenant == tenant && q.Subject == subject
	})
}

// HasGrouping reports whether g is stored.
func (m *Image) HasGrouping(g Grouping) bool {
	_, exists := m.groupings.get(&g)
	return exists
}

// GroupingsAfter iterates over the groupings of g.Tenant that sort after g by user and role. An empty user starts at
// the beginning.
func (m *Image) GroupingsAfter(g Grouping) iter.Seq[*Grouping] {
	return takeWhile(ascend(m.groupings, &g, false), func(h *Grouping) bool { return h.Tenant == g.Tenant })
}

// RolesOf iterates over a user's direct role assignments.
func (m *Image) RolesOf(tenant, user string) iter.Seq[*Grouping] {
	return takeWhile(ascend(m.groupings, &Grouping{Tenant: tenant, User: user}, true), func(h *Grouping) bool {
		return h.Tenant == tenant && h.User == user
	})
}

// SubjectsOf returns the distinct subjects whose policies apply to a principal: the principal, its groups, and all of
// their direct and inherited roles. It tolerates cycles.
func (m *Image) SubjectsOf(tenant, principal string, groups ...string) []string {
	subjects := make([]string, 0, 1+len(groups))
	seen := map[string]bool{}
	add := func(s string) {
		if s != "" && !seen[s] {
			seen[s] = true
			subjects = append(subjects, s)
		}
	}
	add(principal)
	for _, g := range groups {
		add(g)
	}
	for i := 0; i < len(subjects); i++ {
		for g := range m.RolesOf(tenant, subjects[i]) {
			add(g.Role)
		}
	}
	return subjects
}

// RuleBytes returns the total size of all access rules, users, logins, revocations and group configs.
func (m *Image) RuleBytes() int { return int(m.footprint[RuleBytes]) }

// PolicyCount returns the number of policies in the cluster.
func (m *Image) PolicyCount() int { return m.policies.len() }

// GroupingCount returns the number of groupings in the cluster.
func (m *Image) GroupingCount() int { return m.groupings.len() }

// PutPolicy adds a policy unless it exists.
func (b *Builder) PutPolicy(p Policy) { putRule(b, &b.m.policies, &p) }

// DeletePolicy removes a policy if it exists.
func (b *Builder) DeletePolicy(p Policy) { deleteRule(b, &b.m.policies, &p) }

// PutGrouping adds a grouping unless it exists.
func (b *Builder) PutGrouping(g Grouping) { putRule(b, &b.m.groupings, &g) }

// DeleteGrouping removes a grouping if it exists.
func (b *Builder) DeleteGrouping(g Grouping) { deleteRule(b, &b.m.groupings, &g) }

// rule is a resource that is stored in a sortedSet.
type rule[T any] interface {
	keyed[T]
	resource
}

func putRule[T rule[T]](b *Builder, to *sortedSet[T], r T) {
	if _, exists := (*to).get(r); !exists {
		replaceRule(b, to, r)
	}
}

func deleteRule[T rule[T]](b *Builder, from *sortedSet[T], r T) {
	if stored, exists := (*from).get(r); exists {
		*from = (*from).remove(b.owner, r)
		var none T
		recharge(b, stored, none)
	}
}

func replaceRule[T rule[T]](b *Builder, in *sortedSet[T], r T) {
	old, _ := (*in).get(r)
	recharge(b, old, r)
	*in = (*in).put(b.owner, r)
}

// deleteRules removes the access rules, users, logins, revocations and group configs of a tenant.
func (b *Builder) deleteRules(tenant string) {
	for _, p := range slices.Collect(b.m.PoliciesAfter(Policy{Tenant: tenant})) {
		b.DeletePolicy(*p)
	}
	for _, g := range slices.Collect(b.m.GroupingsAfter(Grouping{Tenant: tenant})) {
		b.DeleteGrouping(*g)
	}
	for _, u := range slices.Collect(b.m.UsersAfter(tenant, "")) {
		b.DeleteUser(u)
	}
	for _, l := range slices.Collect(b.m.Logins(tenant)) {
		b.DeleteLogin(l)
	}
	for _, r := range slices.Collect(b.m.Revocations(tenant)) {
		b.DeleteRevocation(r)
	}
	for _, c := range slices.Collect(b.m.GroupConfigs(tenant)) {
		deleteRule(b, &b.m.groupConfigs, c)
	}
}

// PutPolicy stores a policy. If it exists, the command succeeds with Result.Unchanged set.
type PutPolicy struct{ Policy Policy }

// DeletePolicy removes a policy. It fails if the policy does not exist.
type DeletePolicy struct{ Policy Policy }

// ChangeACLs atomically removes and adds policies that are Kafka ACLs. It ignores those that are already absent or
// present.
type ChangeACLs struct{ Remove, Add []Policy }

// PutGrouping stores a role assignment. If it exists, the command succeeds with Result.Unchanged set.
type PutGrouping struct{ Grouping Grouping }

// DeleteGrouping removes a role assignment. It fails if the assignment does not exist.
type DeleteGrouping struct{ Grouping Grouping }

// PausePlacement pauses or resumes automatic shard placement. Repeating it succeeds with Result.Unchanged set.
type PausePlacement struct{ Paused bool }

func (ChangeACLs) command()     {}
func (PutPolicy) command()      {}
func (DeletePolicy) command()   {}
func (PutGrouping) command()    {}
func (DeleteGrouping) command() {}
func (PausePlacement) command() {}
