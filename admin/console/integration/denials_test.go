package integration

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/server/servertest"
)

func TestForbiddenPageNamesTheLeastPermission(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	b := signIn(t, node, "ann", createUser(t, node, "ann", "stream.subscribe:stream:default/shop/*"))
	node.CallAPI(http.MethodPost, "/v1/tenants/default/rbac/policies",
		apitypes.Policy{Subject: "user:ann", Action: "deny kafka.all", Object: "kafka-topic:default/shop.secret"})
	for path, want := range map[string]string{
		"/streams/default/orders":  "stream.subscribe on stream:default/default/orders",
		"/streams/shop/secret":     "which an ACL denies",
		"/caches/default/sessions": "cache.read on cache:default/default/sessions",
		"/caches":                  "cache.read on at least one cache",
	} {
		b.get(path).want(http.StatusForbidden, want).without(".manage")
	}
}
