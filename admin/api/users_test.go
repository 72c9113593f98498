package api

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/metadata"
)

const (
	usersPath = "/v1/tenants/acme/users"
	forAPI    = `{"audience":"felix-controlplane"}`
)

func (r testResponse) field(name string) string { s, _ := r.body[name].(string); return s }

// createUser creates a user of acme with permNS and returns its secret.
func (r *fixture) createUser(name string) string {
	r.t.Helper()
	body := fmt.Sprintf(`{"name":%q,"permissions":[%q]}`, name, permNS)
	return r.expect(201, "POST", usersPath, r.rbacAdminToken(acme), body).field("secret")
}

func (r *fixture) exchange(tenant, user, secret, body string) testResponse {
	r.t.Helper()
	req := newRequest("POST", "/v1/tenants/"+tenant+"/token/exchange", "", body)
	req.SetBasicAuth(user, secret)
	return r.send(req)
}

func (r *fixture) userToken(status int, secret, body string) string {
	r.t.Helper()
	res := r.exchange(acme, "app", secret, body)
	if res.status != status {
		r.t.Errorf("exchange %s: got %s, want %d", body, res, status)
	}
	return res.field("felix_token")
}

func TestSecretRotation(t *testing.T) {
	r := newFixture(t)
	admin, old := r.adminToken(acme), r.createUser("app")
	next := r.expect(201, "POST", usersPath+"/app/secrets", admin, "").field("secret")
	r.expect(409, "POST", usersPath+"/app/secrets", admin, "")
	oldToken, nextToken := r.userToken(200, old, forAPI), r.userToken(200, next, forAPI)
	r.expect(200, "GET", nsPath, oldToken, "")
	for range 2 { // a retry must not revoke the new secret
		r.expect(204, "DELETE", usersPath+"/app/secrets/previous", admin, "")
	}
	r.userToken(401, old, forAPI)
	r.expect(401, "GET", nsPath, oldToken, "")
	r.expect(200, "GET", nsPath, nextToken, "")
	r.expect(401, "GET", nsPath, r.userToken(200, next, ""), "") // a broker token

	r.expect(204, "DELETE", usersPath+"/app", admin, "")
	if n := r.c.Image().RuleBytes(); n != 0 {
		t.Errorf("%d bytes of rules remain after the user was deleted", n)
	}
	r.createUser("app")
	r.expect(401, "GET", nsPath, nextToken, "")
}

func TestIssuedTokensFollowAccessRules(t *testing.T) {
	r := newFixture(t)
	secret := r.createUser("app")
	full := r.userToken(200, secret, forAPI)
	narrow := r.userToken(200, secret, `{"audience":"felix-controlplane","requested":["ns.manage"]}`)
	r.userToken(403, secret, `{"requested":["node.view"]}`)
	r.userToken(400, secret, `{"permissions":["node.view:cluster:*"]}`)
	r.userToken(400, secret, `{"audience":"other"}`)

	p := metadata.Policy{Tenant: acme, Subject: "user:app", Action: "node.view", Object: "cluster:*"}
	r.propose(metadata.PutPolicy{Policy: p})
	r.expect(200, "GET", "/v1/nodes", full, "")
	r.expect(403, "GET", "/v1/nodes", narrow, "")
	r.expect(200, "GET", nsPath, narrow, "")
	p.Action, p.Object = "ns.manage", "namespace:acme/ns"
	r.propose(metadata.DeletePolicy{Policy: p})
	r.expect(403, "GET", nsPath, full, "")
	r.expect(403, "GET", nsPath, narrow, "")

	for i := range 100 { // more permissions than a token can list
		p.Object = fmt.Sprint("namespace:acme/n", i)
		r.propose(metadata.PutPolicy{Policy: p})
	}
	r.expect(404, "GET", "/v1/tenants/acme/namespaces/n99/streams", r.userToken(200, secret, forAPI), "")
}

func TestManagingUsersGivesNoNewPermissions(t *testing.T) {
	r := newFixture(t)
	r.createUser("root")
	for _, subject := range []string{"user:root", "user:future", "role:ops"} {
		r.propose(metadata.PutPolicy{
			Policy: metadata.Policy{Tenant: acme, Subject: subject, Action: "node.manage", Object: "cluster:*"},
		})
	}
	for _, token := range []string{r.rbacAdminToken(acme), r.token(ops, permOperator)} {
		r.expect(403, "POST", usersPath, token, `{"name":"x","permissions":["node.manage:cluster:*"]}`)
		r.expect(403, "POST", usersPath, token, `{"name":"x","permissions":["tenant.manage:tenant:other"]}`)
		r.expect(403, "POST", usersPath, token, `{"name":"x","roles":["role:ops"]}`)
		r.expect(403, "POST", usersPath, token, `{"name":"x","roles":["user:root"]}`)
		r.expect(403, "POST", usersPath, token, `{"name":"future"}`)
		r.expect(403, "POST", usersPath+"/root/secrets", token, "")
		r.expect(403, "DELETE", usersPath+"/root/secrets/previous", token, "")
		r.expect(403, "DELETE", usersPath+"/root/secrets/next", token, "")
		r.expect(403, "POST", acmeRevoke, token, `{"principal_id":"user:root"}`)
		r.expect(403, "DELETE", usersPath+"/root", token, "")
		r.expect(400, "POST", usersPath, token, `{"name":"x","permissions":["rubbish"]}`)
		r.expect(400, "POST", usersPath, token, `{"name":"a/b"}`)
		r.expect(400, "POST", usersPath, token, `{"name":"x","roles":[""]}`)
		r.expect(404, "GET", usersPath+"/x", token, "")
	}
	r.expect(403, "POST", usersPath, r.adminToken(acme), `{"name":"x","permissions":["rbac.view:tenant:acme"]}`)
}

func TestOperatorCreatesFirstUserOfTenant(t *testing.T) {
	r := newFixture(t)
	secret := r.expect(201, "POST", "/v1/tenants/bare/users", r.operatorToken(),
		`{"name":"boss","permissions":["tenant.manage:tenant:bare"]}`).field("secret")
	r.expect(200, "GET", "/v1/tenants/bare/users", r.exchange(bare, "boss", secret, forAPI).field("felix_token"), "")
}

func TestWrongSecretsAreIndistinguishableAndThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		secret := r.createUser("app")
		want := r.exchange(acme, "app", "wrong", "")
		for _, c := range [][2]string{{acme, "nobody"}, {other, "app"}, {"none", "app"}} {
			if got := r.exchange(c[0], c[1], secret, ""); got.status != 401 || got.text != want.text {
				t.Errorf("%v: got %s, want %s", c, got, want)
			}
		}
		var wg sync.WaitGroup
		var throttled atomic.Int32
		for _, guess := range "abcdefghijklmnopqrst" {
			wg.Go(func() {
				if r.exchange(acme, "app", string(guess), "").status == 429 {
					throttled.Add(1)
				}
			})
			synctest.Wait()
		}
		if wg.Wait(); throttled.Load() == 0 {
			t.Error("no attempt was throttled")
		}
		r.userToken(200, secret, "")
	})
}

func TestAuditLogNamesPrincipalsButNotSecrets(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	r := newFixture(t, func(o *Options) { o.Logger = zap.New(core) })
	secret := r.createUser("app")
	r.userToken(401, secret+"x", "")
	r.expect(403, "GET", usersPath, r.userToken(200, secret, forAPI), "")
	for message, principal := range map[string]string{
		"administrative change": "p:test", "authentication failed": "user:app", "permission denied": "user:app",
	} {
		if logs.FilterMessage(message).FilterField(zap.String("principal", principal)).Len() != 1 {
			t.Errorf("want one %q by %s in %v", message, principal, logs.All())
		}
	}
	if strings.Contains(fmt.Sprint(logs.All())+string(controller.EncodeSnapshot(r.c.Image())), secret) {
		t.Error("the log or the metadata contains the secret")
	}
}

func TestLostSecretDoesNotLockOutItsUser(t *testing.T) {
	r := newFixture(t)
	old := r.expect(201, "POST", usersPath, r.rbacAdminToken(acme),
		`{"name":"app","permissions":["`+permTenant+`"]}`).field("secret")
	self := r.userToken(200, old, forAPI)
	lost := r.expect(201, "POST", usersPath+"/app/secrets", self, "").field("secret")
	r.expect(409, "DELETE", usersPath+"/app/secrets/previous", self, "")
	r.expect(409, "DELETE", usersPath+"/app/secrets/next", r.userToken(200, lost, forAPI), "")
	r.expect(409, "DELETE", usersPath+"/app", self, "")
	for range 2 { // a retry must not revoke the remaining secret
		r.expect(204, "DELETE", usersPath+"/app/secrets/next", self, "")
	}
	r.userToken(401, lost, forAPI)
	next := r.expect(201, "POST", usersPath+"/app/secrets", self, "").field("secret")
	r.expect(204, "DELETE", usersPath+"/app/secrets/previous", r.userToken(200, next, forAPI), "")
	r.userToken(401, old, forAPI)
}

func TestOperatorCannotDeleteItsOwnTenant(t *testing.T) {
	r := newFixture(t)
	secret := r.expect(201, "POST", usersPath, r.operatorToken(),
		`{"name":"app","permissions":["`+permOperator+`"]}`).field("secret")
	r.expect(409, "DELETE", "/v1/tenants/acme", r.userToken(200, secret, forAPI), "")
	r.expect(204, "DELETE", "/v1/tenants/other", r.userToken(200, secret, forAPI), "")
}

func TestResourcesAreChargedToTheCallerUnlessItIsAnOperator(t *testing.T) {
	r := newFixture(t)
	r.createUser("app")
	r.expect(201, "POST", usersPath, r.operatorToken(), `{"name":"other"}`)
	if m := r.c.Image(); m.User(acme, "app").Owner != "p:test" || m.User(acme, "other").Owner != "" {
		t.Errorf("the owners are %q and %q", m.User(acme, "app").Owner, m.User(acme, "other").Owner)
	}
}

func TestCursorContinuesAListOfUsers(t *testing.T) {
	r := newFixture(t)
	for _, name := range []string{"a", "b", "c"} {
		r.propose(metadata.CreateUser{User: metadata.User{Tenant: acme, Name: name}})
	}
	first := r.expect(200, "GET", usersPath+"?limit=1", r.adminToken(acme), "")
	rest := r.expect(200, "GET", usersPath+"?cursor="+first.field("next_cursor"), r.adminToken(acme), "")
	if first.values("name") != "a" || rest.values("name") != "b c" {
		t.Errorf("got the pages %s and %s", first, rest)
	}
}

func TestUserDetailsShowOnlyRulesThatTheCallerMayView(t *testing.T) {
	r := newFixture(t)
	r.propose(metadata.CreateUser{User: metadata.User{Tenant: acme, Name: "app"}, Roles: []string{"role:n2", "role:ns"}})
	r.putPolicy("role:n2", "stream.publish", "stream:acme/n2/s")
	r.putPolicy("role:ns", "stream.publish", "stream:acme/ns/s")
	r.putPolicy("user:app", "deny kafka.read", "kafka-topic:acme/t")
	for scope, want := range map[string]string{
		"cache:acme/ns/c":   `"roles":[],"permissions":[]`,
		"namespace:acme/ns": `"roles":["role:ns"],"permissions":["stream.publish:stream:acme/ns/s"]`,
		"tenant:acme": `"roles":["role:n2","role:ns"],"denials":["deny kafka.read on kafka-topic:acme/t"],
			"permissions":["stream.publish:stream:acme/n2/s","stream.publish:stream:acme/ns/s"]`,
	} {
		checkJSON(t, r.expect(200, "GET", usersPath+"/app", r.token(acme, permTenant, "rbac.view:"+scope), ""),
			`{"name":"app","principal":"user:app","credentials":[],`+want+`}`)
	}
}

func TestRulesOfANewUserAreLimited(t *testing.T) {
	r := newFixture(t)
	body := `{"name":"app","permissions":[` + strings.Repeat(`"`+permNS+`",`, maxInitialRules-1) + `"` + permNS + `"]`
	r.expect(400, "POST", usersPath, r.rbacAdminToken(acme), body+`,"roles":["role:r"]}`)
	r.expect(201, "POST", usersPath, r.rbacAdminToken(acme), body+`}`)
}

func TestNewUserCannotInheritTheFutureGrantsOfAPrincipal(t *testing.T) {
	r := newFixture(t)
	scoped := r.token(acme, permTenant, permAssign)
	for _, c := range []struct {
		role   string
		status int
	}{
		{"user:ops", 403},
		{auth.GroupSubject("i", "ops"), 403},
		{auth.ExternalPrincipal("i", "ops"), 403},
		{"role:ops", 201},
	} {
		r.putPolicy(c.role, "stream.publish", "stream:acme/ns/s")
		res := r.expect(c.status, "POST", usersPath, scoped, `{"name":"app","roles":["`+c.role+`"]}`)
		if c.status == 403 && !strings.Contains(res.text, "the role names a user or a group") {
			t.Errorf("%s was rejected for another reason: %s", c.role, res)
		}
	}
	r.expect(201, "POST", usersPath, r.rbacAdminToken(acme), `{"name":"deputy","roles":["user:ops"]}`)
}
