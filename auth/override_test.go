package auth

import (
	"net/netip"
	"slices"
	"testing"
)

func TestDenialOverridesAPermissionPartlyOrWholly(t *testing.T) {
	const none, partly, wholly = "none", "partly", "wholly"
	for _, tt := range []struct{ permission, rule, want string }{
		{"stream.subscribe on stream:t/default/a", "deny kafka.read on kafka-topic:t/a", wholly},
		{"stream.subscribe on stream:t/default/a", "kafka.read on kafka-topic:t/a", none},
		{"stream.subscribe on stream:t/default/a", "deny kafka.read on kafka-topic:other/a", none},
		{"stream.subscribe on stream:t/default/a", "deny kafka.read on kafka-topic:t/ab", none},
		{"stream.subscribe on stream:t/default/a", "deny kafka.read on kafka-group:t/a", none},
		{"stream.subscribe on stream:t/default/a", "deny kafka.write on kafka-topic:t/a", none},
		{"stream.subscribe on stream:t/default/a", "deny kafka.describe on kafka-topic:t/a", partly},
		{"stream.subscribe on stream:t/default/a", "deny kafka.read from 10.0.0.1 on kafka-topic:t/a", partly},
		{"stream.subscribe on stream:t/default/*", "deny kafka.read on kafka-topic:t/a", partly},
		{"stream.subscribe on stream:t/default/*", "deny kafka.read on kafka-topic:t/shop.*", none},
		{"stream.publish on stream:t/shop/*", "deny kafka.all on kafka-topic:t/sh*", wholly},
		{"stream.publish on stream:t/*/*", "deny kafka.write on kafka-topic:t/shop.a", partly},
		{"stream.manage on stream:t/shop/a", "deny kafka.delete on kafka-topic:t/shop.a", partly},
		{"stream.manage on stream:t/shop/a", "deny kafka.all on kafka-topic:t/*", wholly},
		{"group.consume on group:t/default/a/g", "deny kafka.read on kafka-group:t/g", wholly},
		{"group.consume on group:t/default/a/g", "deny kafka.delete on kafka-group:t/g", none},
		{"group.manage on stream:t/default/a", "deny kafka.delete on kafka-group:t/g", partly},
		{"kafka.read on kafka-group:t/g*", "deny kafka.read on kafka-group:t/g", partly},
		{"kafka.read on kafka-group:t/g", "deny kafka.all on kafka-group:t/g", wholly},
		{"kafka.all on kafka-group:t/g", "deny kafka.read on kafka-group:t/g", partly},
		{"tenant.manage on tenant:t", "deny kafka.all on kafka-txn:t/*", partly},
		{"cache.read on cache:t/default/a", "deny kafka.all on kafka-topic:t/*", none},
	} {
		denials, isWhole := parseRules(t, tt.permission)[0].OverriddenBy(parseRules(t, tt.rule))
		got := none
		if isWhole {
			got = wholly
		} else if len(denials) > 0 {
			got = partly
		}
		if got != tt.want {
			t.Errorf("%s overrides %s: got %s, want %s", tt.rule, tt.permission, got, tt.want)
		}
	}
}

func TestGrantsListTheACLsOfTheirAddress(t *testing.T) {
	g := NewGrants("t", nil).WithACLs(NewACLs("t", parseRules(t,
		"kafka.alter_configs on kafka-topic:t/a", "kafka.all from 10.0.0.1 on kafka-group:t/g*",
		"deny kafka.describe on kafka-topic:t/b", "deny kafka.read from 10.0.0.2 on kafka-topic:t/c")))
	want := parseRules(t,
		"kafka.alter_configs on kafka-topic:t/a", "kafka.all on kafka-group:t/g*", "deny kafka.describe on kafka-topic:t/b")
	if got := g.From(netip.MustParseAddr("10.0.0.1")).ACLs(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
