package integration

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/server/servertest"
)

func TestAccessForms(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	b, secret := signInByLink(t, node), createUser(t, node, "nina", "stream.subscribe:stream:default/default/*")
	const nina, reader = "/access/users/nina", "/access/roles/role:reader"
	addPolicy := func(subject, action, object string) {
		node.CallAPI(http.MethodPost, "/v1/tenants/default/rbac/policies",
			apitypes.Policy{Subject: subject, Action: action, Object: object})
	}
	addPolicy("role:reader", "cache.read", "cache:default/default/*")

	t.Run("a name that would grant nothing is questioned", func(*testing.T) {
		rule := []string{"action", "grant", "allow", "node.view", "object", "cluster:*", "subject"}
		for _, tt := range []struct {
			path   string
			fields []string
			want   string
		}{
			{nina, []string{"action", "assign", "role", "reader"}, "such as role:reader"},
			{nina, []string{"action", "assign", "role", "role:raeder"}, "has no rules"},
			{reader, []string{"action", "add-member", "member", "nina"}, "such as user:nina"},
			{reader, []string{"action", "add-member", "member", "User:nina"}, "has no prefix"},
			{reader, []string{"action", "add-member", "member", "user:nino"}, "does not exist"},
			{"/access", []string{"action", "create", "name", "otto", "roles", "role:reader, reader"}, "such as role:reader"},
			{"/access/roles", append(rule, "writer"), "such as role:writer"},
		} {
			b.post(tt.path, tt.fields...).want(http.StatusUnprocessableEntity, tt.want, "Proceed anyway")
		}
		b.post(reader, "action", "add-member", "member", "user:").want(http.StatusUnprocessableEntity, "Enter a name")
		b.get(reader).want(http.StatusOK, "Nobody has this role")
		b.post(reader, "action", "add-member", "member", "user:nina").want(http.StatusOK, "Assigned")
		b.post(nina, "action", "assign", "role", "role:later", "force", "on").want(http.StatusOK, "Assigned")
		addPolicy("plain", "cache.read", "cache:default/other/*")
		b.post(nina, "action", "assign", "role", "plain").want(http.StatusOK, "cache:default/other/*")
	})
	t.Run("a page of roles that has emptied shows the first page", func(*testing.T) {
		b.get("/access/roles?cursor=z").want(http.StatusOK, "cache:default/default/*").without("First page")
	})
	t.Run("every suggestion is accepted", func(t *testing.T) {
		const role = "/access/roles/role:all"
		options := regexp.MustCompile(`data-actions="(.*?)">(.*?)<`).FindAllStringSubmatch(b.get(role).body, -1)
		if len(options) == 0 {
			t.Fatal("the form suggests nothing")
		}
		for _, o := range options {
			b.post(role, "action", "grant", "allow", strings.Fields(o[1])[0], "object", html.UnescapeString(o[2])).
				want(http.StatusOK, "Granted")
		}
		b.post(role, "action", "grant", "allow", "kafka.read", "object", "group/pack*").
			want(http.StatusOK, "Granted kafka.read on kafka-group:default/pack*")
		b.post(role, "action", "grant", "allow", "kafka.read", "object", "group:default/default/*/*").
			want(http.StatusUnprocessableEntity, "use an object like kafka-group:default/*")
	})
	t.Run("a denial is shown with the grant that it overrides", func(*testing.T) {
		addPolicy("user:nina", "stream.publish", "stream:default/default/orders")
		addPolicy("user:nina", "deny kafka.write", "kafka-topic:default/orders")
		addPolicy("user:*", "deny kafka.read", "kafka-topic:default/pay*")
		addPolicy("user:*", "deny kafka.read", "kafka-topic:default/hr.salaries")
		addPolicy("user:*", "kafka.describe", "kafka-group:default/shared")
		own := signIn(t, node, "nina", secret)
		for _, p := range []page{b.get(nina), own.get("/access/me").without("hr.salaries")} {
			p.want(http.StatusOK, "kafka-group:default/shared", "partly denied", `"badge">stream.subscribe<`,
				"stream.subscribe is overridden by deny kafka.read on kafka-topic:default/pay*",
				"stream.publish is overridden by deny kafka.write on kafka-topic:default/orders").
				without(`"badge">stream.publish<`)
		}
		own.post("/streams/default/orders/publish", "action", "publish", "value", "x", "schema", "raw").
			want(http.StatusUnprocessableEntity, "permission stream.publish on stream:default/default/orders", "ACL")
		b.post("/caches", "action", "create", "name", "c").want(http.StatusOK)
		own.post("/caches/default/c", "action", "put", "key", "k").
			want(http.StatusUnprocessableEntity, "permission cache.write on cache:default/default/c")
	})
}

func TestRulesOfANameWithoutAnAccountCanBeFoundAndRevoked(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	b := signInByLink(t, node)
	createUser(t, node, "nina", "stream.subscribe:stream:default/default/*")
	const action, object = "kafka.read", "kafka-topic:default/orders"
	for _, subject := range []string{"user:device", "user:CN=app,O=A/B", "user:*"} {
		node.CallAPI(http.MethodPost, "/v1/tenants/default/rbac/policies",
			apitypes.Policy{Subject: subject, Action: action, Object: object})
		path := "/access/roles/" + url.PathEscape(subject)
		b.get("/access/roles").want(http.StatusOK, ">"+subject+"<").without("user:nina")
		b.get(path).want(http.StatusOK, object, "Revoke", "Applies to")
		if subject == "user:device" {
			path = "/access/users/device"
			b.get(path).want(http.StatusOK, object, "Revoke").without("New password")
		}
		b.post(path, "action", "revoke", "allow", action, "object", object, "confirm", action).want(http.StatusOK, "Revoked")
		b.get("/access/roles").want(http.StatusOK).without(">" + subject + "<")
	}
	b.get("/access/users/device").want(http.StatusNotFound)

	viewer := signIn(t, node, "vera", createUser(t, node, "vera", "rbac.view:tenant:default"))
	viewer.get("/access/roles").want(http.StatusOK, "user:nina")
	viewer.get("/access/users/nina").want(http.StatusOK, "stream.subscribe").without("New password", ">Revoke<")
	viewer.get("/access/users/nobody").want(http.StatusForbidden)
}

func TestDeletingAUserListsItsPausedSchedules(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("billing", 1)
	secret := createUser(t, node, "shop", "stream.publish:stream:default/default/billing")
	testhttp.Client{T: t, Addr: "shop:" + secret + "@" + node.Addrs().HTTP}.
		Expect(http.StatusOK, "", "PUT /topics/billing/schedules/sweep", `{"cron":"@yearly"}`)
	signInByLink(t, node).post("/access/users/shop", "action", "delete", "confirm", "shop").
		want(http.StatusOK, "Paused 1 schedule (billing/sweep)")
}
