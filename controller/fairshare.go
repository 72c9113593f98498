package controller

import (
	"iter"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// sharedLimit is a cluster-wide resource limit, with functions that measure total and per-tenant usage.
type sharedLimit struct {
	desc  string
	limit int
	total func(*metadata.Image) int
	used  func(m *metadata.Image, tenant string) int
}

var sharedLimits = [...]sharedLimit{
	{"namespaces", metadata.MaxNamespaces, (*metadata.Image).NamespaceCount, func(m *metadata.Image, tenant string) int {
		return len(m.Namespaces(tenant))
	}},
	{"streams", metadata.MaxTopics, (*metadata.Image).TopicCount, sumTopics(func(*metadata.Topic) int { return 1 })},
	{
		"shards", metadata.MaxPartitions, (*metadata.Image).PartitionCount,
		sumTopics(func(t *metadata.Topic) int { return len(t.Partitions) }),
	},
	{
		"bytes of topic configs", metadata.MaxOverrideBytes, (*metadata.Image).OverrideBytes,
		sumTopics(func(t *metadata.Topic) int {
			return metadata.OverrideBytes(t.Overrides)
		}),
	},
	{"caches", metadata.MaxCaches, (*metadata.Image).CacheCount, func(m *metadata.Image, tenant string) int {
		return count(cachesOf(m, tenant))
	}},
	{
		"bytes of access rules", metadata.MaxRuleBytes, (*metadata.Image).RuleBytes,
		func(m *metadata.Image, tenant string) int {
			return sumBytes(m.PoliciesAfter(metadata.Policy{Tenant: tenant})) +
				sumBytes(m.GroupingsAfter(metadata.Grouping{Tenant: tenant})) +
				sumBytes(m.UsersAfter(tenant, "")) + sumBytes(m.Logins(tenant)) + sumBytes(m.Revocations(tenant)) +
				sumBytes(m.GroupConfigs(tenant))
		},
	},
}

// sumTopics returns a function that sums size over a tenant's topics, including those that store its caches.
func sumTopics(size func(*metadata.Topic) int) func(m *metadata.Image, tenant string) int {
	return func(m *metadata.Image, tenant string) (n int) {
		m.TopicsOf(tenant, func(t *metadata.Topic) bool { n += size(t); return true })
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
func checkFairShare(before, after *metadata.Image, tenant string) error {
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
