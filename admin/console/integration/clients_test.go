package integration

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
	node.CallAPI(http.MethodPost, streamsPath, map[string]any{"stream": "orders-in-memory"})
	b := signIn(t, node, "team", createUser(t, node, "team", "ns.manage:namespace:default/default"))
	deny := func(host string) {
		for _, action := range []string{"kafka.write", "kafka.delete"} {
			node.CallAPI(http.MethodPost, "/v1/tenants/default/rbac/policies",
				apitypes.Policy{Subject: "user:*", Object: "kafka-topic:default/ord*", Action: "deny " + action + " from " + host})
		}
	}
	publish := func(stream string) page {
		return b.post("/streams/default/"+stream+"/publish", "action", "publish", "value", "x", "schema", "raw")
	}
	deny("10.0.0.7")
	publish("orders").want(http.StatusOK, "Published")
	publish("orders-in-memory").want(http.StatusOK, "Published")
	deny("127.0.0.1")
	publish("orders").want(http.StatusUnprocessableEntity, "You do not have the permission")
	publish("orders-in-memory").want(http.StatusUnprocessableEntity, "An ACL denies")
	b.post("/streams/default/orders/settings", "action", "delete", "confirm", "orders", "previewed", "{}").
		want(http.StatusUnprocessableEntity, "denies")
}

func TestDenialOfDescribeConfigsHidesTheSettingsOfATopic(t *testing.T) {
	node := servertest.Start(t)
	node.CallAPI(http.MethodPost, streamsPath, map[string]any{"stream": "events"}) // in memory, so it has the native form
	b := signIn(t, node, "team", createUser(t, node, "team", "ns.manage:namespace:default/default"))
	const settings = "/streams/default/events/settings"
	b.get(settings).want(http.StatusOK, "Leader", "Maximum age")
	node.CallAPI(http.MethodPost, "/v1/tenants/default/rbac/policies",
		apitypes.Policy{Subject: "user:*", Object: "kafka-topic:default/events", Action: "deny kafka.describe_configs"})
	b.get(settings).want(http.StatusOK, "Replicas").without("Leader", "Maximum age")
}
