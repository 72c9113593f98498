package console_test

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/server/servertest"
)

// The console uses the Kafka protocol, the native protocol and the REST API, and none of them sees the browser directly.
func TestDenialsApplyToTheBrowsersAddressOnEveryProtocol(t *testing.T) {
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	b := signIn(t, node, "team", createUser(t, node, "team", "ns.manage:namespace:default/default"))
	deny := func(host string) {
		for _, action := range []string{"kafka.write", "kafka.delete"} {
			node.CallAPI(http.MethodPost, "/v1/tenants/default/rbac/policies",
				apitypes.Policy{Subject: "user:*", Object: "kafka-topic:default/ord*", Action: "deny " + action + " from " + host})
		}
	}
	publish := func(protocol string) page {
		return b.post("/streams/default/orders/publish", "action", "publish", "value", "x", "protocol", protocol)
	}
	deny("10.0.0.7")
	publish("Kafka").want(http.StatusOK, "Published")
	publish("").want(http.StatusOK, "Published")
	deny("127.0.0.1")
	publish("Kafka").want(http.StatusUnprocessableEntity, "You do not have the permission")
	publish("").want(http.StatusUnprocessableEntity, "An ACL denies")
	b.post("/streams/default/orders/settings", "action", "delete", "confirm", "orders").
		want(http.StatusUnprocessableEntity, "denies")
}
