package controller

import (
	"fmt"
	"strings"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// operatorReserve is the fraction of each limit that only operators can use, as a divisor.
const operatorReserve = 16

// sharedLimit is the capacity for one measure of metadata.
type sharedLimit struct {
	desc      string
	measure   metadata.Measure
	capacity  int64 // for metadata.MemoryBytes, see state.memory
	perTenant bool  // each tenant has this capacity to itself
}

var sharedLimits = [...]sharedLimit{
	{desc: "bytes of metadata memory", measure: metadata.MemoryBytes},
	{desc: "namespaces", measure: metadata.Namespaces, capacity: metadata.MaxNamespaces},
	{desc: "streams", measure: metadata.Topics, capacity: metadata.MaxTopics},
	{desc: "shards", measure: metadata.Shards, capacity: metadata.MaxPartitions},
	{
		desc: "bytes of topic configs", measure: metadata.ConfigBytes,
		capacity: metadata.MaxOverrideBytes - metadata.MaxTopics*metadata.IncludedConfigBytes,
	},
	{desc: "caches", measure: metadata.Caches, capacity: metadata.MaxCaches},
	{desc: "bytes of access rules", measure: metadata.RuleBytes, capacity: metadata.MaxRuleBytes},
	{desc: "policies", measure: metadata.Policies, capacity: metadata.MaxPolicies, perTenant: true},
	{desc: "groupings", measure: metadata.Groupings, capacity: metadata.MaxGroupings, perTenant: true},
	{desc: "client quotas", measure: metadata.ClientQuotas, capacity: metadata.MaxQuotas},
	{desc: "client quotas", measure: metadata.ClientQuotas, capacity: metadata.MaxClientQuotas, perTenant: true},
}

// usage holds the footprints of the cluster, of a caller's tenant and of the caller.
type usage struct{ cluster, tenant, user metadata.Footprint }

// usageOf returns the usage of g's caller in m, if the caller adds more.
func usageOf(m *metadata.Image, g *metadata.Guarded, more metadata.Footprint) usage {
	u := usage{cluster: m.Footprint().Plus(1, more), tenant: m.FootprintOf(g.Tenant, "").Plus(1, more)}
	if user := ownerOf(g); user != "" {
		u.user = m.FootprintOf(g.Tenant, user).Plus(1, more)
	}
	return u
}

// ownerOf returns the user who is charged for g, or "" if only the tenant is.
func ownerOf(g *metadata.Guarded) string {
	if g.Operator {
		return ""
	}
	return g.User
}

// admit returns an error if the current command must not turn s.image into m and then add more. Only usage that grows
// is checked, so a caller who is over a limit can still change and delete. See docs/design/flow-control.md.
func (s *state) admit(m *metadata.Image, more metadata.Footprint) error {
	g := s.caller
	if g == nil || s.alwaysAdmitted(g.Command) {
		return nil
	}
	before, after := usageOf(s.image, g, metadata.Footprint{}), usageOf(m, g, more)
	for _, l := range sharedLimits {
		l.capacity = s.capacityOf(l)
		if owner, used, limit := l.exceeded(g, &before, &after); used > 0 {
			s.memory.For(owner).Reject()
			remedy := "delete unused ones"
			if l.measure == metadata.MemoryBytes {
				remedy = "delete unused streams, caches, namespaces, access rules or logins, or raise memory_budget_bytes"
			}
			return errcode.Newf(errcode.PolicyViolation, "%s would use %d %s, but its share is %d: %s",
				describe(owner), used, l.desc, max(limit, 0), remedy)
		}
	}
	return nil
}

// capacityOf returns the capacity of l on this node, or 0 if it is unlimited.
func (s *state) capacityOf(l sharedLimit) int64 {
	if l.measure == metadata.MemoryBytes && s.memory != nil {
		return s.memory.Limit()
	}
	return l.capacity
}

func describe(o budget.Owner) string {
	switch {
	case o.User != "":
		return fmt.Sprintf("user %.64q of tenant %s", o.User, o.Tenant)
	case o.Tenant != "":
		return "tenant " + o.Tenant
	default:
		return "the cluster"
	}
}

// exceeded returns the holder that a change takes beyond its share of l. If the change fits, used is 0.
func (l *sharedLimit) exceeded(g *metadata.Guarded, before, after *usage) (holder budget.Owner, used, limit int64) {
	i := l.measure
	switch {
	case l.capacity == 0:
		return budget.Owner{}, 0, 0
	case g.Operator:
		// Shards use most of the memory. Everything else is admitted, so that an operator can always sign in and
		// change users, permissions and quotas, even after the budget was lowered.
		addsShards := after.cluster[metadata.Shards] > before.cluster[metadata.Shards]
		if addsShards && !l.perTenant && after.cluster[i] > max(l.capacity, before.cluster[i]) {
			return budget.Owner{}, after.cluster[i], l.capacity
		}
		return budget.Owner{}, 0, 0
	}
	tenantLimit, userLimit := l.shares(after)
	tenantOver := after.tenant[i] > max(tenantLimit, before.tenant[i])
	userOver := after.user[i] > max(userLimit, before.user[i])
	switch {
	case userOver && userLimit > 0:
		return budget.Owner{Tenant: g.Tenant, User: ownerOf(g)}, after.user[i], userLimit
	case userOver || tenantOver:
		return budget.Owner{Tenant: g.Tenant}, after.tenant[i], tenantLimit
	}
	return budget.Owner{}, 0, 0
}

// shares returns how much of l a tenant and a user can hold, given what the others hold.
func (l *sharedLimit) shares(u *usage) (tenantLimit, userLimit int64) {
	i := l.measure
	tenantLimit = l.capacity - l.capacity/operatorReserve
	if !l.perTenant {
		tenantLimit = budget.FairShare(tenantLimit - (u.cluster[i] - u.tenant[i]))
	}
	return tenantLimit, budget.FairShare(tenantLimit - (u.tenant[i] - u.user[i]))
}

// alwaysAdmitted reports whether cmd is exempt from the shares. Each exemption is limited by a resource that was
// admitted earlier.
func (s *state) alwaysAdmitted(cmd metadata.Command) bool {
	switch c := cmd.(type) {
	case metadata.PlaceCache:
		return true // the cache was charged for its topic
	case metadata.FinalizeMetadataVersion:
		return true // it adds at most one config to each topic, once
	case metadata.RefreshLogin:
		return true // at worst it replaces the login with a revocation
	case metadata.RevokePrincipal:
		// A full tenant must be able to lock out a compromised user. The revocation of an external principal replaces
		// its logins, which are larger.
		r := &c.Revocation
		if name, isUser := strings.CutPrefix(r.Principal, metadata.UserPrefix); isUser {
			return s.image.User(r.Tenant, name) != nil
		}
		return findLogins(s.image, r.Tenant, func(l *metadata.Login) bool { return l.Principal == r.Principal }) != nil
	}
	return false
}
