package auth

import (
	"slices"
	"testing"
)

// The expected operations are those of the table in docs/reference/security.md.
func TestPermissionsAllowKafkaOperations(t *testing.T) {
	const topic, cluster = "kafka-topic:t/n.s", "kafka-cluster:t/kafka-cluster"
	for _, tt := range []struct {
		rule, resource string
		want           []Action
	}{
		{"stream.publish on stream:t/n/s", topic, []Action{KafkaWrite, KafkaDescribe}},
		{"stream.subscribe on stream:t/n/s", topic, []Action{KafkaRead, KafkaDescribe, KafkaDescribeConfigs}},
		{
			"stream.manage on stream:t/n/s", topic,
			[]Action{KafkaCreate, KafkaDelete, KafkaAlter, KafkaDescribe, KafkaDescribeConfigs, KafkaAlterConfigs},
		},
		{"node.view on cluster:*", cluster, []Action{KafkaDescribe, KafkaDescribeConfigs}},
		{"node.manage on cluster:*", cluster, []Action{KafkaAlter, KafkaDescribe, KafkaDescribeConfigs}},
		{"node.manage on node:b1", cluster, nil},
		{"node.manage on cluster:*", "kafka-group:t/g", nil},
	} {
		g, o := grantsOf(t, tt.rule), object(t, tt.resource)
		var got []Action
		for op := KafkaRead; op < KafkaAll; op++ {
			if g.AllowedKafka(op, o.Kind, o.Leaf) {
				got = append(got, op)
			}
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s allows %v on %s, want %v", tt.rule, got, tt.resource, tt.want)
		}
	}
}

// Several streams can have the same name once their namespace is joined to it. The topic is only one of them.
func TestACLAllowsOnlyTheStreamThatHasTheTopicName(t *testing.T) {
	g := grantsOf(t, "kafka.read on kafka-topic:t/a.b.c")
	for stream, want := range map[[2]string]bool{{"a", "b.c"}: true, {"a.b", "c"}: false, {"default", "a.b.c"}: false} {
		if got := g.AllowedTopic(KafkaRead, stream[0], stream[1]); got != want {
			t.Errorf("%q: got %t, want %t", stream, got, want)
		}
	}
}

func TestACLOnAllTopicsLeavesOtherUsersNoTopicToWrite(t *testing.T) {
	for others, want := range map[string]bool{"kafka.read on kafka-topic:t/a*": true, "kafka.read on kafka-topic:t/*": false} {
		if got := openGrants(t, nil, []string{others}).AllowedToWriteAnyTopic(); got != want {
			t.Errorf("%s: got %t, want %t", others, got, want)
		}
	}
}

func TestReadableTopics(t *testing.T) {
	const readA, readPrefixA = "kafka.read on kafka-topic:t/a", "kafka.read on kafka-topic:t/a*"
	for _, tt := range []struct {
		name   string
		grants *Grants
		want   []string
	}{
		{"streams", grantsOf(t, "stream.subscribe on stream:t/n/s", "stream.subscribe on stream:t/m/*"), []string{"m/*", "n/s"}},
		{"acls", grantsOf(t, readA, readPrefixA), []string{"a", "a*"}},
		{"all_topics", grantsOf(t, readA, "kafka.read on kafka-topic:t/*"), []string{"*"}},
		{"denial", grantsOf(t, readPrefixA, "deny kafka.all on kafka-topic:t/ab"), []string{"!ab", "a*"}},
		{"other_operation", grantsOf(t, "kafka.write on kafka-topic:t/a", "stream.publish on stream:t/n/s"), nil},
		{"group", grantsOf(t, "kafka.read on kafka-group:t/a"), nil},
		{"name_that_looks_like_a_pattern", grantsOf(t, "kafka.read on kafka-topic:t/n/s"), nil},
		{"closed_but_readable", openGrants(t, []string{readA}, nil), []string{"*"}},
		{"closed_and_only_writable", openGrants(t, []string{"kafka.write on kafka-topic:t/a"}, nil), []string{"!a", "*"}},
		{"closed_prefix_with_one_readable_name", openGrants(t, []string{readA}, []string{readPrefixA}), []string{"!a*", "*"}},
	} {
		if got := tt.grants.ReadableTopics(); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestViewingAndManagingACLs(t *testing.T) {
	const cluster = " on kafka-cluster:t/kafka-cluster"
	for _, tt := range []struct {
		view, manage bool
		rules        []string
	}{
		{false, false, []string{"tenant.manage on tenant:t", "node.manage on cluster:*"}},
		{false, false, []string{"rbac.view on namespace:t/*", "rbac.policy.manage on namespace:t/*"}},
		{true, false, []string{"rbac.view on tenant:t"}},
		{false, true, []string{"rbac.policy.manage on tenant:t"}},
		{true, false, []string{"kafka.describe" + cluster}},
		{true, true, []string{"kafka.alter" + cluster}},
		{false, false, []string{"kafka.alter" + cluster, "deny kafka.all" + cluster}},
		{true, true, []string{"rbac.view on tenant:t", "rbac.policy.manage on tenant:t", "deny kafka.all" + cluster}},
	} {
		if g := grantsOf(t, tt.rules...); g.MayViewACLs() != tt.view || g.MayManageACLs() != tt.manage {
			t.Errorf("%q: may view = %t, may manage = %t; want %t, %t", tt.rules, g.MayViewACLs(), g.MayManageACLs(),
				tt.view, tt.manage)
		}
	}
}
