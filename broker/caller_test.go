package broker

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/metadata"
)

func TestKafkaCallerAppliesGrants(t *testing.T) {
	list, err := auth.ParsePermissions([]string{
		"stream.subscribe:stream:t1/default/orders", "stream.publish:stream:t1/default/*", "ns.manage:namespace:t1/default",
		"group.manage:group:t1/default/orders/billing", "stream.manage:stream:t2/*/*", "kafka.delete:kafka-group:t1/packers",
	})
	if err != nil {
		t.Fatal(err)
	}
	caller := KafkaCallerOf(&auth.Identity{Tenant: "t1", Principal: "p:alice", Grants: auth.NewGrants("t1", list)})
	tests := []struct {
		name              string
		action            Action
		namespace, stream string
		want              bool
	}{
		{"subscribe", StreamSubscribe, "default", "orders", true},
		{"subscribe_another", StreamSubscribe, "default", "bills", false},
		{"publish", StreamPublish, "default", "bills", true},
		{"publish_another_namespace", StreamPublish, "other", "bills", false},
		{"manage_by_another_tenants_grant", TopicCreate, "default", "orders", false},
		{"namespace", NamespaceManage, "default", "", true},
		{"another_namespace", NamespaceManage, "other", "", false},
		{"tenant", ClusterDescribe, "", "", false},
		{"group_by_the_stream", GroupConsume, "", "any", false},
		{"group_by_a_queue_grant", GroupManage, "", "billing", false},
		{"group_by_its_grant", GroupManage, "", "packers", true},
		{"transaction_by_the_namespace", TransactionWrite, "", "any", false},
		{"group_of_another_name", GroupManage, "", "workers", false},
		{"no_action", Action(200), "default", "orders", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := caller.Allowed(tt.action, tt.namespace, tt.stream); got != tt.want {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
	if caller.Tenant != "t1" || caller.Principal != "p:alice" {
		t.Errorf("got %+v", caller)
	}
}

// identityWith returns the identity of a user in the default tenant. Each rule is a permission, or an ACL in the form
// "[deny] operation object".
func identityWith(t *testing.T, rules ...string) *auth.Identity {
	t.Helper()
	var names []string
	var acls []auth.Rule
	for _, rule := range rules {
		i := strings.LastIndex(rule, " ")
		if i < 0 {
			names = append(names, rule)
			continue
		}
		acl, err := auth.ParseRule(rule[:i], rule[i+1:])
		if err != nil {
			t.Fatal(err)
		}
		acls = append(acls, acl)
	}
	permissions, err := auth.ParsePermissions(names)
	if err != nil {
		t.Fatal(err)
	}
	grants := auth.NewGrants("default", permissions).WithACLs(auth.NewACLs("default", acls))
	return &auth.Identity{Tenant: "default", Principal: "p:alice", Grants: grants}
}

func kafkaUser(t *testing.T, rules ...string) *Caller {
	t.Helper()
	return KafkaCallerOf(identityWith(t, rules...))
}

// onCluster returns the ACL for an operation on Kafka's cluster resource.
func onCluster(operation string) string { return operation + " kafka-cluster:default/kafka-cluster" }

func TestKafkaCallerAppliesACLsOfTheCluster(t *testing.T) {
	const tenantAdmin = "tenant.manage:tenant:default"
	for _, tt := range []struct {
		rule   string
		action Action
		want   bool
	}{
		{onCluster("kafka.describe"), ClusterDescribe, true},
		{onCluster("kafka.describe"), ClusterAlter, false},
		{onCluster("kafka.create"), ClusterCreate, true},
		{onCluster("kafka.delete"), ClusterDelete, true},
		{onCluster("kafka.cluster_action"), ClusterAction, true},
		{tenantAdmin, ClusterAlter, true},
		{tenantAdmin, ImpliedClusterCreate, true},
		// These three would let the administrator bypass a denial on a topic.
		{tenantAdmin, ClusterCreate, false},
		{tenantAdmin, ClusterDelete, false},
		{tenantAdmin, ClusterAction, false},
		{"kafka.write kafka-topic:default/orders", WriteAnyTopic, true},
		{"kafka.read kafka-topic:default/orders", WriteAnyTopic, false},
		{tenantAdmin, ImpliedClusterCreate + 1, false},
	} {
		if got := kafkaUser(t, tt.rule).AllowedCluster(tt.action); got != tt.want {
			t.Errorf("action %d with %q: allowed = %t, want %t", tt.action, tt.rule, got, tt.want)
		}
	}
}

// A tenant's administrators write its ACLs, so an ACL that granted this would give them control of other tenants.
func TestACLCanWithdrawButNotGrantManagementOfTheCluster(t *testing.T) {
	const operator = "node.manage:cluster:*"
	open := identityWith(t)
	open.Grants = open.Grants.WithACLs(auth.ACLs{}.OpenExcept("default", nil))
	for name, tt := range map[string]struct {
		caller *Caller
		want   bool
	}{
		"operator":        {kafkaUser(t, operator), true},
		"denied operator": {kafkaUser(t, operator, onCluster("deny kafka.alter_configs")), false},
		"only an ACL":     {kafkaUser(t, onCluster("kafka.alter_configs")), false},
		"open by default": {KafkaCallerOf(open), true},
	} {
		if got := tt.caller.ManagesCluster; got != tt.want {
			t.Errorf("%s: manages the cluster = %t, want %t", name, got, tt.want)
		}
	}
}

func TestNativeCallerMayOnlyPublishAndSubscribeAsGranted(t *testing.T) {
	caller := CallerOf(identityWith(t,
		"stream.publish:stream:default/ns/out", "stream.subscribe:stream:default/ns/in", "stream.manage:stream:default/ns/*"))
	for stream, granted := range map[string]Action{"out": StreamPublish, "in": StreamSubscribe} {
		for _, action := range []Action{StreamPublish, StreamSubscribe, TopicDelete} {
			if got, want := caller.Allowed(action, "ns", stream), action == granted; got != want {
				t.Errorf("%s on %s: allowed = %t, want %t", action, stream, got, want)
			}
		}
	}
}

func TestShareConsumerMustReadBothTopicAndGroup(t *testing.T) {
	const topic, group = "kafka.read kafka-topic:default/jobs", "kafka.read kafka-group:default/g"
	for name, tt := range map[string]struct {
		caller         *Caller
		internal, want bool
	}{
		"both":            {caller: kafkaUser(t, topic, group), want: true},
		"only the topic":  {caller: kafkaUser(t, topic)},
		"only the group":  {caller: kafkaUser(t, group)},
		"native client":   {caller: CallerOf(identityWith(t, topic, group))},
		"unrestricted":    {caller: &Caller{Tenant: "default"}, want: true},
		"internal topic":  {caller: &Caller{Tenant: "default"}, internal: true},
		"unauthenticated": {caller: &Caller{}},
	} {
		jobs := &metadata.Topic{Tenant: "default", Namespace: "default", Name: "jobs", Internal: tt.internal}
		if got := tt.caller.MayConsumeQueue(jobs, "g"); got != tt.want {
			t.Errorf("%s: allowed = %t, want %t", name, got, tt.want)
		}
	}
}

func TestMemoryIsChargedToUserTenantOrNobody(t *testing.T) {
	for caller, want := range map[*Caller]budget.Owner{
		kafkaUser(t):                        {Tenant: "default", User: "p:alice"},
		{Tenant: "default", Principal: "p"}: {Tenant: "default"},
		nil:                                 {}, // a connection before its authentication
	} {
		if got := caller.Owner(); got != want {
			t.Errorf("caller %+v is charged as %+v, want %+v", caller, got, want)
		}
	}
}
