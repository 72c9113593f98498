package controller

import (
	"iter"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

// sharedLimit is a cluster-wide resource limit, with functions that measure total and per-tenant usage.
type sharedLimit struct {
	desc  string
	limit int
	total func(*cluster.Image) int
	used  func(m *cluster.Image, tenant string) int
}

var sharedLimits = [...]sharedLimit{
	{"namespaces", cluster.MaxNamespaces, (*cluster.Image).NamespaceCount, func(m *cluster.Image, tenant string) int {
		return len(m.Namespaces(tenant))
	}},
	{"streams", cluster.MaxTopics, (*cluster.Image).TopicCount, sumTopics(func(*cluster.Topic) int { return 1 })},
	{
		"shards", cluster.MaxPartitions, (*cluster.Image).PartitionCount,
		sumTopics(func(t *cluster.Topic) int { return len(t.Partitions) }),
	},
	{
		"bytes of topic configs", cluster.MaxOverrideBytes, (*cluster.Image).OverrideBytes,
		sumTopics(func(t *cluster.Topic) int {
			return cluster.OverrideBytes(t.Overrides)
		}),
	},
	{"caches", cluster.MaxCaches, (*cluster.Image).CacheCount, func(m *cluster.Image, tenant string) int {
		return count(cachesOf(m, tenant))
	}},
	{
		"bytes of access rules", cluster.MaxRuleBytes, (*cluster.Image).RuleBytes,
		func(m *cluster.Image, tenant string) int {
			return sumBytes(m.PoliciesAfter(cluster.Policy{Tenant: tenant})) +
				sumBytes(m.GroupingsAfter(cluster.Grouping{Tenant: tenant})) +
				sumBytes(m.UsersAfter(tenant, "")) + sumBytes(m.Logins(tenant)) + sumBytes(m.Revocations(tenant)) +
				sumBytes(m.GroupConfigs(tenant))
		},
	},
}

// sumTopics returns a function that sums size over a tenant's topics, including those that store its caches.
func sumTopics(size func(*cluster.Topic) int) func(m *cluster.Image, tenant string) int {
	return func(m *cluster.Image, tenant string) (n int) {
		m.TopicsOf(tenant, func(t *cluster.Topic) bool { n += size(t); return true })
		for c := range cachesOf(m, tenant) {
			if t := cacheTopic(m, c); t != nil {
				n += size(t)
			}
		}
		return n
	}
}

func sumBytes[T interface{ Bytes() int }](from iter.Seq[T]) (n int) {
	for t := range from {
		n += t.Bytes()
	}
	return n
}

// checkFairShare keeps one tenant from exhausting a cluster-wide limit. It rejects a change that increases the
// tenant's usage of a resource beyond the amount that remains free. A single-tenant cluster is exempt.
//
// Only guarded commands are checked, so that logs written before this rule replay to the same state.
func checkFairShare(before, after *cluster.Image, tenant string) error {
	if len(after.Tenants()) < 2 {
		return nil
	}
	for i := range sharedLimits {
		s := &sharedLimits[i]
		total := s.total(after)
		// Fast path: no tenant can exceed its share until half of the limit is in use.
		if total <= s.total(before) || total <= s.limit/2 {
			continue
		}
		if used, free := s.used(after, tenant), s.limit-total; used > free && used > s.used(before, tenant) {
			return errcode.Newf(errcode.PolicyViolation,
				"tenant %s would exceed its fair share: it would use %d %s and leave only %d for other tenants",
				tenant, used, s.desc, max(free, 0))
		}
	}
	return nil
}
