package broker

import (
	"testing"

	"github.com/felixlog/felix/auth"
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
