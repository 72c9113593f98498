package auth

import (
	"net/netip"
	"testing"
)

// grants compiles permissions of tenant t1.
func grants(t testing.TB, list ...string) *Grants { return NewGrants("t1", permissions(t, list...)) }

func TestAllowedStreams(t *testing.T) {
	tests := []struct {
		name                      string
		granted                   string
		action                    Action
		tenant, namespace, stream string
		want                      bool
	}{
		{"exact", "stream.publish:stream:t1/ns/orders", StreamPublish, "t1", "ns", "orders", true},
		{"other_action", "stream.publish:stream:t1/ns/orders", StreamSubscribe, "t1", "ns", "orders", false},
		{"other_stream", "stream.publish:stream:t1/ns/orders", StreamPublish, "t1", "ns", "orders2", false},
		{"other_namespace", "stream.publish:stream:t1/ns/orders", StreamPublish, "t1", "other", "orders", false},
		{"other_tenant", "stream.publish:stream:t1/ns/orders", StreamPublish, "t2", "ns", "orders", false},
		{"all_of_a_tenant", "stream.publish:stream:t1/*/*", StreamPublish, "t2", "ns", "orders", false},
		{"namespace", "stream.publish:stream:t1/ns/*", StreamPublish, "t1", "ns", "anything", true},
		{"namespace_not_another", "stream.publish:stream:t1/ns/*", StreamPublish, "t1", "ns2", "anything", false},
		{"tenant", "stream.publish:stream:t1/*/*", StreamPublish, "t1", "any", "thing", true},
		{"star_does_not_cross_a_slash", "stream.publish:stream:t1/ns/*", StreamPublish, "t1", "ns/a", "b", false},
		{"name_with_a_slash", "stream.publish:stream:t1/ns/a", StreamPublish, "t1", "ns", "a/b", false},
		{"segments_shifted", "stream.publish:stream:t1/ns/a", StreamPublish, "t1/ns", "a", "", false},
		{"request_with_a_star", "stream.publish:stream:t1/ns/orders", StreamPublish, "t1", "ns", "*", false},
		{"request_with_stars", "stream.publish:stream:t1/ns/orders", StreamPublish, "t1", "*", "*", false},
		{"empty_tenant", "stream.publish:stream:t1/*/*", StreamPublish, "", "ns", "a", false},
		{"empty_stream_is_the_namespace", "stream.publish:stream:t1/*/*", StreamPublish, "t1", "ns", "", false},
		{"empty_both_is_the_tenant", "stream.publish:stream:t1/*/*", StreamPublish, "t1", "", "", false},
		{"no_action", "stream.publish:stream:t1/*/*", 0, "t1", "ns", "a", false},
		{"no_such_action", "stream.publish:stream:t1/*/*", actionEnd, "t1", "ns", "a", false},
		{"not_expanded", "ns.manage:namespace:t1/ns", StreamPublish, "t1", "ns", "a", false},
		{"namespace_itself", "ns.manage:namespace:t1/ns", NamespaceManage, "t1", "ns", "", true},
		{"all_namespaces", "ns.manage:namespace:t1/*", NamespaceManage, "t1", "ns", "", true},
		{"other_namespace_itself", "ns.manage:namespace:t1/ns", NamespaceManage, "t1", "ns2", "", false},
		{"tenant_itself", "tenant.manage:tenant:t1", TenantManage, "t1", "", "", true},
		{"other_tenant_itself", "tenant.manage:tenant:t1", TenantManage, "t2", "", "", false},
		{"cluster_is_no_tenant", "tenant.manage:cluster:*", TenantManage, "t1", "", "", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := grants(t, tt.granted).Allowed(tt.action, tt.tenant, tt.namespace, tt.stream); got != tt.want {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
}

// A URL-style path matcher would treat ":t1" in "stream:t1/ns/a" as a parameter that matches any tenant.
func TestGrantsNeverCrossTenants(t *testing.T) {
	list := permissions(t, "stream.subscribe:stream:t1/ns/a", "stream.subscribe:stream:t1/ns/*",
		"cache.read:cache:t1/*/*", "tenant.manage:tenant:t1")
	for _, tenant := range []string{"t1", "t2"} {
		g := NewGrants(tenant, list)
		if g.Allowed(StreamSubscribe, "t2", "ns", "a") || g.AllowedCache(CacheRead, "t2", "ns", "c") ||
			g.AllowedTenant(TenantManage, "t2") {
			t.Errorf("a token for %s can access tenant t2 with grants on t1", tenant)
		}
	}
	if NewGrants("t2", list).Allowed(StreamSubscribe, "t1", "ns", "a") {
		t.Error("a token for t2 can access t1")
	}
}

func TestAllowedGroup(t *testing.T) {
	const sub, manage = "stream.subscribe:stream:t1/ns/orders", "stream.manage:stream:t1/ns/orders"
	const join = "kafka.read:kafka-group:t1/billing"
	tests := []struct {
		name          string
		granted       []string
		action        Action
		stream, group string
		want          bool
	}{
		{"nothing", nil, GroupConsume, "orders", "billing", false},
		{"subscribe_does_not_consume", []string{sub}, GroupConsume, "orders", "billing", false},
		{"subscribe_and_manage", []string{sub, manage}, GroupConsume, "orders", "billing", true},
		{"kafka_group_alone", []string{join}, GroupConsume, "orders", "billing", false},
		{"topic_and_kafka_group", []string{sub, join}, GroupConsume, "orders", "billing", true},
		{"topic_and_other_kafka_group", []string{sub, join}, GroupConsume, "orders", "workers", false},
		{"topic_acl", []string{"kafka.read:kafka-topic:t1/ns.ord*", join}, GroupConsume, "orders", "billing", true},
		{"kafka_group_does_not_manage", []string{sub, join}, GroupManage, "orders", "billing", false},
		{"implied_by_manage", []string{manage}, GroupManage, "orders", "billing", true},
		{"manage_on_the_stream", []string{"group.manage:stream:t1/ns/orders"}, GroupManage, "orders", "billing", true},
		{"subscribe_does_not_manage", []string{sub}, GroupManage, "orders", "billing", false},
		{"manage_does_not_consume", []string{manage}, GroupConsume, "orders", "billing", false},
		{"consume_on_the_stream", []string{"group.consume:stream:t1/ns/orders"}, GroupConsume, "orders", "billing", true},
		{"group_grant", []string{"group.consume:group:t1/ns/orders/workers"}, GroupConsume, "orders", "workers", true},
		{
			"other_group",
			[]string{"group.consume:group:t1/ns/orders/workers", sub},
			GroupConsume, "orders", "billing",
			false,
		},
		{"own_group", []string{"group.consume:group:t1/ns/orders/workers", sub}, GroupConsume, "orders", "workers", true},
		{
			"narrowed_whatever_the_stream_grant",
			[]string{"group.consume:group:t1/ns/orders/workers", "stream.subscribe:stream:t1/*/*"},
			GroupConsume,
			"orders", "billing", false,
		},
		{
			"narrowed_own_action_on_the_stream",
			[]string{"group.consume:group:t1/ns/orders/workers", "group.consume:stream:t1/ns/*"},
			GroupConsume,
			"orders", "billing", false,
		},
		{
			"other_stream_not_narrowed", []string{
				"group.consume:group:t1/ns/orders/workers", "group.consume:stream:t1/ns/*",
			}, GroupConsume, "bills", "billing", true,
		},
		{
			"other_action_not_narrowed",
			[]string{"group.consume:group:t1/ns/orders/workers", manage},
			GroupManage,
			"orders", "billing", true,
		},
		{
			"all_groups_of_the_stream",
			[]string{"group.consume:group:t1/ns/orders/*"},
			GroupConsume, "orders",
			"a:b/c*", true,
		},
		{
			"all_groups_of_the_namespace",
			[]string{"group.consume:group:t1/ns/*/*"},
			GroupConsume, "orders", "billing",
			true,
		},
		{
			"not_of_another_namespace",
			[]string{"group.consume:group:t1/other/*/*"},
			GroupConsume, "orders", "billing",
			false,
		},
		{
			"wildcard_does_not_lock_out", []string{
				"group.consume:group:t1/ns/*/*", "group.consume:group:t1/ns/orders/workers",
			}, GroupConsume, "orders", "billing", true,
		},
		{
			"group_grant_of_another_namespace_does_not_narrow",
			[]string{"group.consume:group:t1/other/orders/workers", sub, manage},
			GroupConsume, "orders", "billing", true,
		},
		{"no_stream_to_manage", []string{"group.manage:group:t1/ns/*/*"}, GroupManage, "", "billing", false},
		{"not_a_group_action", []string{"rbac.view:group:t1/ns/orders/billing"}, RBACView, "orders", "billing", false},
		{"no_stream", []string{"group.consume:group:t1/ns/*/*"}, GroupConsume, "", "billing", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := grants(t, tt.granted...)
			if got := g.AllowedGroup(tt.action, "t1", "ns", tt.stream, tt.group); got != tt.want {
				t.Errorf("got %v, want %v", got, tt.want)
			}
			if g.AllowedGroup(tt.action, "t2", "ns", tt.stream, tt.group) {
				t.Error("allowed in another tenant")
			}
		})
	}
}

func TestStreamAndQueuePermissionsImplyNoKafkaGroup(t *testing.T) {
	g := grants(t, "stream.subscribe:stream:t1/*/*", "stream.manage:stream:t1/*/*", "group.manage:group:t1/ns/*/*",
		"group.consume:group:t1/ns/orders/billing")
	if g.AllowedKafka(KafkaDescribe, KafkaGroupObject, "billing") {
		t.Error("the Kafka group is allowed")
	}
}

func TestAllowedCache(t *testing.T) {
	tests := []struct {
		name, granted            string
		whole, key, keyB, prefix bool // access to: the cache, key room1/a, key room10, prefix room1/
	}{
		{"cache", "cache.read:cache:t1/ns/c", true, true, true, true},
		{"caches", "cache.read:cache:t1/ns/*", true, true, true, true},
		{"all_caches", "cache.read:cache:t1/*/*", true, true, true, true},
		{"other_cache", "cache.read:cache:t1/ns/d", false, false, false, false},
		{"other_namespace", "cache.read:cache:t1/other/c", false, false, false, false},
		{"exact_key", "cache.read:cache:t1/ns/c/room1/a", false, true, false, false},
		{"exact_key_equal_to_the_prefix", "cache.read:cache:t1/ns/c/room1/", false, false, false, false},
		{"prefix", "cache.read:cache:t1/ns/c/room1/*", false, true, false, true},
		{"wider_prefix", "cache.read:cache:t1/ns/c/room1*", false, true, true, true},
		{"narrower_prefix", "cache.read:cache:t1/ns/c/room1/a*", false, true, false, false},
		{"key_of_another_cache", "cache.read:cache:t1/ns/d/room1/*", false, false, false, false},
		{"key_of_another_namespace", "cache.read:cache:t1/other/c/room1/*", false, false, false, false},
		{"other_action", "cache.write:cache:t1/ns/c", false, false, false, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := grants(t, tt.granted)
			got := [4]bool{
				g.AllowedCache(CacheRead, "t1", "ns", "c"), g.AllowedCacheKey(CacheRead, "t1", "ns", "c", "room1/a"),
				g.AllowedCacheKey(CacheRead, "t1", "ns", "c", "room10"),
				g.AllowedCachePrefix(CacheRead, "t1", "ns", "c", "room1/"),
			}
			if want := [4]bool{tt.whole, tt.key, tt.keyB, tt.prefix}; got != want {
				t.Errorf("got %v, want %v", got, want)
			}
			if g.AllowedCacheKey(CacheRead, "t2", "ns", "c", "room1/a") ||
				g.AllowedCachePrefix(CacheRead, "t2", "ns", "c", "room1/") {
				t.Error("allowed in another tenant")
			}
			if g.AllowedCachePrefix(CacheRead, "t1", "ns", "c", "") != tt.whole {
				t.Error("an empty prefix must require access to the whole cache")
			}
		})
	}
}

func TestAllowedAnyCacheKey(t *testing.T) {
	for granted, want := range map[string]bool{
		"cache.read:cache:t1/ns/c": true, "cache.read:cache:t1/ns/c/k": true, "cache.read:cache:t1/ns/c/k*": true,
		"cache.read:cache:t1/ns/d/k": false, "cache.write:cache:t1/ns/c/k": false,
	} {
		if got := grants(t, granted).AllowedAnyCacheKey(CacheRead, "t1", "ns", "c"); got != want {
			t.Errorf("%s: got %t, want %t", granted, got, want)
		}
	}
}

func TestDescribingAStreamRequiresAPermissionOnItOrOnOneOfItsQueues(t *testing.T) {
	for rule, want := range map[string]bool{
		"stream.publish on stream:t/n/s":   true,
		"stream.subscribe on stream:t/n/s": true,
		"stream.manage on stream:t/n/s":    true,
		"group.consume on stream:t/n/s":    true,
		"group.consume on group:t/n/s/g":   true,
		"group.manage on group:t/n/*/*":    true,
		"kafka.read on kafka-topic:t/n.s":  true,
		"kafka.write on kafka-topic:t/n.s": false,
		"stream.publish on stream:t/n/x":   false,
		"group.consume on group:t/n/x/g":   false,
		"group.consume on group:t/x/s/g":   false,
		"cache.read on cache:t/n/s":        false,
	} {
		g := grantsOf(t, rule)
		if got := g.MayDescribeStream("t", "n", "s"); got != want {
			t.Errorf("%s: got %t, want %t", rule, got, want)
		}
		if g.MayDescribeStream("other", "n", "s") {
			t.Errorf("%s: allowed in another tenant", rule)
		}
		if grantsOf(t, rule, "deny kafka.describe on kafka-topic:t/n.s").MayDescribeStream("t", "n", "s") {
			t.Errorf("%s: allowed despite a DENY", rule)
		}
	}
}

func TestNewGrantsIgnoresAnActionOnTheWrongKindOfObject(t *testing.T) {
	g := NewGrants("t", []Permission{{TenantManage, object(t, "tenant:t")}, {StreamPublish, object(t, "tenant:t")}})
	if !g.AllowedTenant(TenantManage, "t") || g.AllowedTenant(StreamPublish, "t") {
		t.Error("want only tenant.manage on the tenant")
	}
}

func TestAllowedCluster(t *testing.T) {
	g := grants(t, "node.view:cluster:*", "node.manage:node:b1", "tenant.manage:tenant:t1")
	if !g.AllowedCluster(NodeView) || g.AllowedCluster(NodeManage) || g.AllowedCluster(TenantManage) {
		t.Error("cluster permissions do not match the grants")
	}
	if !g.AllowedNode(NodeManage, "b1") || g.AllowedNode(NodeManage, "b2") || g.AllowedNode(NodeManage, "*") {
		t.Error("node permissions do not match the grants")
	}
	if !grants(t, "node.manage:cluster:*").AllowedNode(NodeManage, "b2") {
		t.Error("node.manage on the cluster does not cover a node")
	}
}

func TestEmptyGrantsAllowNothing(t *testing.T) {
	for name, g := range map[string]*Grants{"nil": nil, "empty": NewGrants("t1", nil)} {
		if g.Allowed(StreamPublish, "t1", "ns", "s") || g.Allowed(TenantManage, "t1", "", "") ||
			g.AllowedCache(CacheRead, "t1", "ns", "c") ||
			g.AllowedCacheKey(CacheRead, "t1", "ns", "c", "k") || g.AllowedCachePrefix(CacheRead, "t1", "ns", "c", "k") ||
			g.AllowedGroup(GroupConsume, "t1", "ns", "s", "g") || g.AllowedKafka(KafkaRead, KafkaGroupObject, "g") ||
			g.AllowedCluster(NodeView) || g.AllowedNode(NodeManage, "n") || len(g.Permissions()) != 0 {
			t.Errorf("%s: something is allowed", name)
		}
		if g.AllowedTopic(KafkaRead, "ns", "s") || g.AllowedByACL(KafkaRead, KafkaGroupObject, "g") ||
			g.From(netip.IPv6Loopback()).AllowedToWriteAnyTopic() || g.MayManageACLs() || g.MayViewACLs() ||
			g.OpenByDefault() || g.HasACLs() || len(g.ReadableTopics()) != 0 {
			t.Errorf("%s: a Kafka client is allowed something", name)
		}
		if g.Denied(KafkaRead, KafkaGroupObject, "g") {
			t.Errorf("%s: an ACL denies something", name)
		}
	}
}
