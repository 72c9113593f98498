package api

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/metadata"
)

// bootstrap sends a POST request to the bootstrap listener.
func (r *fixture) bootstrap(path, secret, body string) testResponse {
	r.t.Helper()
	req := newRequest(http.MethodPost, path, "", body)
	if secret != "" {
		req.Header.Set(bootstrapHeader, secret)
	}
	return r.sendTo(r.s.httpBootstrap.Handler, req)
}

const devTokenPath = "/internal/bootstrap/tenants/acme/dev-token"

// The dev-token route exists only when enabled, and each listener serves only its own routes.
func TestDevTokenRouteAvailability(t *testing.T) {
	off := newFixture(t, func(o *Options) { o.Bootstrap.DevTokens = false })
	for _, secret := range []string{"", "secret", "wrong"} {
		if res := off.bootstrap(devTokenPath, secret, `{"principal":"p:dev"}`); res.status != http.StatusNotFound {
			t.Errorf("dev tokens disabled: got %s, want 404", res)
		}
	}
	on := newFixture(t)
	on.expect(http.StatusNotFound, http.MethodPost, devTokenPath, on.operatorToken(), `{"principal":"p:dev"}`)
	req := newRequest(http.MethodGet, "/v1/system/live", "", "")
	if res := on.sendTo(on.s.httpBootstrap.Handler, req); res.status != http.StatusNotFound {
		t.Errorf("API route on the bootstrap listener: got %s, want 404", res)
	}
}

// Missing and wrong bootstrap tokens are rejected. The current and previous tokens are accepted.
func TestBootstrapAuthentication(t *testing.T) {
	r := newFixture(t)
	for _, c := range []struct {
		secret string
		status int
		reason string
	}{
		{"", http.StatusUnauthorized, rejectMissing},
		{"wrong", http.StatusUnauthorized, rejectInvalid},
		{"secre", http.StatusUnauthorized, rejectInvalid},
		{"secret ", http.StatusUnauthorized, rejectInvalid},
		{"secret", http.StatusOK, reasonOK},
		{"old secret", http.StatusOK, reasonOK},
	} {
		outcome := outcomeRejected
		if c.status == http.StatusOK {
			outcome = outcomeOK
		}
		before := r.counter("felix_bootstrap_attempts_total", outcome, c.reason)
		res := r.bootstrap(devTokenPath, c.secret, `{"principal":"p:dev"}`)
		if res.status != c.status {
			t.Errorf("token %q: %s, want %d", c.secret, res, c.status)
		}
		if got := r.counter("felix_bootstrap_attempts_total", outcome, c.reason) - before; got != 1 {
			t.Errorf("token %q is not counted as %s %s", c.secret, outcome, c.reason)
		}
		if strings.Contains(res.text, "secret") {
			t.Errorf("response leaks a secret: %s", res)
		}
	}
	twice := newRequest(http.MethodPost, devTokenPath, "", `{"principal":"p:dev"}`)
	twice.Header[bootstrapHeader] = []string{"secret", "secret"}
	if res := r.sendTo(r.s.httpBootstrap.Handler, twice); res.status != http.StatusUnauthorized {
		t.Errorf("two tokens: %s", res)
	}
	none := newFixture(t, func(o *Options) { o.Bootstrap.Token, o.Bootstrap.Previous = "", "" })
	if res := none.bootstrap(devTokenPath, "", `{"principal":"p:dev"}`); res.status != http.StatusUnauthorized {
		t.Errorf("no token is configured: %s", res)
	}
}

func TestDevToken(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.TokenTTL = 10 * time.Minute })
	res := r.bootstrap(devTokenPath, "secret", `{"principal":"p:dev","audience":"felix-controlplane"}`)
	if res.status != http.StatusOK || res.body["token_type"] != "Bearer" || res.body["expires_in"] != 600. ||
		len(res.body) != 3 {
		t.Fatalf("got %s", res)
	}
	token, _ := res.body["felix_token"].(string)
	r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", token, `{"stream":"s"}`)
	r.expect(http.StatusOK, http.MethodGet, "/v1/nodes", token, "")
	r.expect(http.StatusForbidden, http.MethodGet, "/v1/tenants", token, "")
	unverified, err := auth.ParseUnverified(token)
	if err != nil || unverified.Principal != "p:dev" || unverified.Tenant != acme ||
		!unverified.Expires.Equal(startTime.Add(10*time.Minute)) {
		t.Errorf("%+v, %v", unverified, err)
	}
	r.now = startTime.Add(10*time.Minute + 61*time.Second)
	r.expect(http.StatusUnauthorized, http.MethodGet, nsPath+"/streams", token, "")
	r.now = startTime

	broker, _ := r.bootstrap(devTokenPath, "secret", `{"principal":"p:dev"}`).body["felix_token"].(string)
	if unverified, err := auth.ParseUnverified(broker); err != nil || unverified.Audience != auth.AudienceBroker {
		t.Errorf("%+v, %v", unverified, err)
	}
	r.expect(http.StatusUnauthorized, http.MethodGet, nsPath+"/streams", broker, "")

	for _, c := range []struct {
		path, body string
		status     int
	}{
		{"/internal/bootstrap/tenants/nobody/dev-token", `{"principal":"p:dev"}`, http.StatusNotFound},
		{"/internal/bootstrap/tenants/bare/dev-token", `{"principal":"p:dev"}`, http.StatusNotFound},
		{"/internal/bootstrap/tenants/nobody/dev-token", `{"principal":"p:dev","audience":"other"}`, http.StatusBadRequest},
		{devTokenPath, `{}`, http.StatusBadRequest},
		{devTokenPath, `{"principal":""}`, http.StatusBadRequest},
		{devTokenPath, `{"principal":"p:dev","audience":"other"}`, http.StatusBadRequest},
		{devTokenPath, `{"principal":"p:dev","permissions":[]}`, http.StatusBadRequest},
		{devTokenPath, `{"principal":"p:dev","permissions":["x"],"requested":["stream.publish"]}`, http.StatusBadRequest},
		{devTokenPath, `{"principal":"p:dev","permissions":["x"],"requested":[],"resources":[]}`, http.StatusBadRequest},
		{devTokenPath, `{"principal":"p:dev","requested":"stream.publish"}`, http.StatusBadRequest},
		{devTokenPath, `{"principal":"p:dev","requested":[]}`, http.StatusForbidden},
		{
			devTokenPath, `{"principal":"p:dev","resources":["stream:other/ns/s","stream:acme/ns/s/*"]}`,
			http.StatusForbidden,
		},
	} {
		if res := r.bootstrap(c.path, "secret", c.body); res.status != c.status {
			t.Errorf("%s %s: %s, want %d", c.path, c.body, res, c.status)
		}
	}
}

func initializePath(tenant string) string {
	return "/internal/bootstrap/tenants/" + tenant + "/initialize"
}

const initializeJSON = `{"display_name":"New","initial_admin_principals":["p:a"],"policies":[{"subject":"p:op","object":"cluster:*","action":"node.view"}],` +
	`"groupings":[{"user":"p:b","role":"role:tenant-admin"}]}`

// After initialization, the tenant's initial administrators can obtain working tokens.
func TestInitialize(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.Bootstrap.APIURL = "https://api.example:8443" })
	for _, secret := range []string{"", "wrong"} {
		if res := r.bootstrap(initializePath("new"), secret, initializeJSON); res.status != http.StatusUnauthorized ||
			r.c.Image().Tenant("new") != nil {
			t.Errorf("bootstrap token %q: %s", secret, res)
		}
	}
	res := r.bootstrap(initializePath("new"), "secret", initializeJSON)
	k, _ := r.c.Image().Tenant("new").CurrentKey()
	want := map[string]any{
		"tenant_id": "new", "kid": k.ID, "jwks_url": "https://api.example:8443/v1/tenants/new/.well-known/jwks.json",
	}
	if res.status != http.StatusOK || k.ID == "" || !cmp.Equal(res.body, want) {
		t.Fatalf("got %s, want %v", res, want)
	}
	token := func(principal string) string {
		res := r.bootstrap("/internal/bootstrap/tenants/new/dev-token", "secret",
			`{"principal":"`+principal+`","audience":"felix-controlplane"}`)
		s, _ := res.body["felix_token"].(string)
		return s
	}
	for _, admin := range []string{"p:a", "p:b"} {
		r.expect(http.StatusOK, http.MethodGet, "/v1/tenants/new/signing-keys", token(admin), "")
		r.expect(http.StatusForbidden, http.MethodGet, "/v1/nodes", token(admin), "")
	}
	r.expect(http.StatusOK, http.MethodGet, "/v1/nodes", token("p:op"), "")
	r.expect(http.StatusForbidden, http.MethodGet, "/v1/tenants/new/signing-keys", token("p:op"), "")

	// Existing tenants can be initialized, whether or not they have a key.
	if res := r.bootstrap(initializePath(bare), "secret", initializeJSON); res.status != http.StatusOK {
		t.Errorf("a tenant without a key: %s", res)
	}
	before, _ := r.c.Image().Tenant(acme).CurrentKey()
	if res := r.bootstrap(initializePath(acme), "secret", initializeJSON); res.status != http.StatusOK ||
		res.body["kid"] != before.ID {
		t.Errorf("a tenant with a key: %s, want key %s", res, before.ID)
	}
	relative := newFixture(t)
	if res := relative.bootstrap(initializePath("new"), "secret", initializeJSON); res.body["jwks_url"] != "/v1/tenants/new/.well-known/jwks.json" {
		t.Errorf("without APIURL: got %s, want a relative jwks_url", res)
	}
}

func TestConcurrentInitializeSucceedsOnce(t *testing.T) {
	r := newFixture(t)
	const calls = 8
	results := make(chan testResponse, calls)
	for range calls {
		go func() { results <- r.bootstrap(initializePath("new"), "secret", initializeJSON) }()
	}
	succeeded := 0
	for range calls {
		switch res := <-results; {
		case res.status == http.StatusOK:
			succeeded++
		case res.status != http.StatusConflict || res.body["code"] != "already_initialized":
			t.Errorf("got %s", res)
		}
	}
	if succeeded != 1 || len(r.c.Image().Tenant("new").Keys) != 1 {
		t.Errorf("%d succeeded, and the tenant has %d keys", succeeded, len(r.c.Image().Tenant("new").Keys))
	}
	if got := r.counter("felix_bootstrap_attempts_total", outcomeRejected, "already_initialized"); got != calls-1 {
		t.Errorf("%v attempts are counted as already_initialized, want %d", got, calls-1)
	}
}

// A rejected request creates nothing, so it can be retried. Initialization also works with dev tokens disabled.
func TestInitializeRejectsInvalidRequests(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.Bootstrap.DevTokens = false })
	for name, text := range map[string]string{
		"no_name":               `{"initial_admin_principals":["p:a"]}`,
		"blank_name":            `{"display_name":" ","initial_admin_principals":["p:a"]}`,
		"no_admins":             `{"display_name":"N"}`,
		"empty_admins":          `{"display_name":"N","initial_admin_principals":[]}`,
		"blank_admin":           `{"display_name":"N","initial_admin_principals":[" "]}`,
		"blank_issuer":          `{"display_name":"N","initial_admin_principals":["p:a"],"idp_issuers":[{"issuer":" "}]}`,
		"no_audience":           `{"display_name":"N","initial_admin_principals":["p:a"],"idp_issuers":[{"issuer":"https://idp.example"}]}`,
		"foreign_object":        `{"display_name":"N","initial_admin_principals":["p:a"],"policies":[{"subject":"p:a","object":"tenant:acme","action":"tenant.manage"}]}`,
		"unknown_action":        `{"display_name":"N","initial_admin_principals":["p:a"],"policies":[{"subject":"p:a","object":"tenant:new","action":"fly"}]}`,
		"grouping_without_role": `{"display_name":"N","initial_admin_principals":["p:a"],"groupings":[{"user":"p:a"}]}`,
		"role_of_all_users":     `{"display_name":"N","initial_admin_principals":["p:a"],"groupings":[{"user":"user:*","role":"role:r"}]}`,
		"all_users_as_admins":   `{"display_name":"N","initial_admin_principals":["user:*"]}`,
		"no_object":             `[]`,
	} {
		if res := r.bootstrap(initializePath("new"), "secret", text); res.status != http.StatusBadRequest {
			t.Errorf("%s: %s", name, res)
		}
		if r.c.Image().Tenant("new") != nil {
			t.Fatalf("%s: tenant was created", name)
		}
	}
	if res := r.bootstrap(initializePath("a%20b"), "secret", initializeJSON); res.status != http.StatusBadRequest {
		t.Errorf("invalid tenant name: got %s, want 400", res)
	}
	if res := r.bootstrap(initializePath("new"), "secret", initializeJSON); res.status != http.StatusOK {
		t.Errorf("retry: got %s, want 200", res)
	}
	r.expect(http.StatusNotFound, http.MethodPost, initializePath("acme"), r.operatorToken(), initializeJSON)
}

func TestBootstrapBodyAndAvailabilityErrors(t *testing.T) {
	r := newFixture(t)
	for path, body := range map[string]string{
		devTokenPath: `{"principal":"p:a"}`,
		bootstrapPrefix + "tenants/new/initialize": `{"display_name":"New","initial_admin_principals":["p:a"]}`,
	} {
		for _, bad := range []string{"[]", "{", body + body, strings.Replace(body, "{", `{"x":[{"y":1,"y":2}],`, 1)} {
			if res := r.bootstrap(path, "secret", bad); res.status != http.StatusBadRequest {
				t.Errorf("%s %s: %s", path, bad, res)
			}
		}
		if res := r.bootstrap(path, "secret", strings.Replace(body, "{", `{"x":"`+strings.Repeat("x", maxBodyBytes)+`",`, 1)); res.status != http.StatusRequestEntityTooLarge {
			t.Errorf("%s: %s", path, res)
		}
		text := newRequest(http.MethodPost, path, "", body)
		text.Header.Set(bootstrapHeader, "secret")
		text.Header.Set("Content-Type", "text/plain")
		if res := r.sendTo(r.s.httpBootstrap.Handler, text); res.status != http.StatusUnsupportedMediaType {
			t.Errorf("%s: %s", path, res)
		}
	}
	for range cap(r.s.readSlots) {
		r.s.readSlots <- struct{}{} // occupy every read slot
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // abort the wait for a slot
	waiting := newRequest(http.MethodPost, devTokenPath, "", `{"principal":"p:a"}`).WithContext(ctx)
	waiting.Header.Set(bootstrapHeader, "secret")
	if res := r.sendTo(r.s.httpBootstrap.Handler, waiting); res.status != http.StatusServiceUnavailable {
		t.Errorf("no free read slot: got %s, want 503", res)
	}
	for range cap(r.s.readSlots) {
		<-r.s.readSlots
	}
	r.store.Fail(controller.ErrUnknownOutcome)
	if res := r.bootstrap(bootstrapPrefix+"tenants/new/initialize", "secret", `{"display_name":"New","initial_admin_principals":["p:a"]}`); res.status != http.StatusServiceUnavailable {
		t.Errorf("failed store: got %s, want 503", res)
	}
	if r.c.Image().Tenant("new") != nil {
		t.Error("a rejected request created a resource")
	}
}

func TestDevTokenFollowsRBACRules(t *testing.T) {
	r := newFixture(t)
	for _, p := range [][3]string{
		{"p:alice", "stream:acme/ns/a", "stream.manage"},
		{"role:lead", "namespace:acme/ns", "ns.manage"},
		{"role:see", "cluster:*", "node.view"},
	} {
		r.propose(metadata.PutPolicy{Policy: metadata.Policy{Tenant: acme, Subject: p[0], Object: p[1], Action: p[2]}})
	}
	for _, g := range [][2]string{{"p:bob", "role:lead"}, {"role:lead", "role:see"}, {"p:carol", "role:empty"}} {
		r.propose(metadata.PutGrouping{Grouping: metadata.Grouping{Tenant: acme, User: g[0], Role: g[1]}})
	}
	token := func(principal string, status int) string {
		res := r.bootstrap(devTokenPath, "secret", `{"principal":"`+principal+`","audience":"felix-controlplane"}`)
		if res.status != status {
			t.Fatalf("%s: %s", principal, res)
		}
		text, _ := res.body["felix_token"].(string)
		return text
	}
	alice := token("p:alice", 200)
	r.expect(201, "POST", nsPath+"/streams", alice, `{"stream":"a"}`)
	r.expect(403, "POST", nsPath+"/streams", alice, `{"stream":"b"}`)
	r.expect(403, "GET", "/v1/nodes", alice, "")
	bob := token("p:bob", 200)
	r.expect(201, "POST", nsPath+"/caches", bob, `{"cache":"c"}`) // implied by ns.manage
	r.expect(200, "GET", "/v1/nodes", bob, "")
	r.expect(403, "POST", "/v1/tenants/acme/namespaces", bob, `{"namespace":"n2"}`)
	token("p:carol", 403) // her role has no policies
	token("p:dave", 403)  // no rule mentions him
	r.propose(metadata.DeletePolicy{
		Policy: metadata.Policy{Tenant: acme, Subject: "p:alice", Object: "stream:acme/ns/a", Action: "stream.manage"},
	})
	token("p:alice", 403) // her last rule was removed

	// If the permissions do not fit in a token, the request must restrict them.
	for i := range 600 {
		r.propose(metadata.PutPolicy{
			Policy: metadata.Policy{
				Tenant: acme, Subject: "p:erin", Object: fmt.Sprintf("namespace:acme/n%d", i), Action: "ns.manage",
			},
		})
	}
	token("p:erin", 400)
	if res := r.bootstrap(devTokenPath, "secret", `{"principal":"p:erin","requested":["ns.manage"],"resources":["namespace:acme/n7"]}`); res.status != 200 {
		t.Errorf("restricted request: got %s, want 200", res)
	}

	// Deleting a rule affects the next token issued.
	r.propose(metadata.DeleteGrouping{Grouping: metadata.Grouping{Tenant: acme, User: "role:lead", Role: "role:see"}})
	r.expect(403, "GET", "/v1/nodes", token("p:bob", 200), "")
	if perms := access.PermissionsOf(r.c.Image(), acme, "p:new", "role:lead"); len(perms) != 1 ||
		!cmp.Equal(perms[0].String(), "ns.manage:namespace:acme/ns") {
		t.Errorf("permissions through a group: %v", perms)
	}
}

func TestRejectedBootstrapTokensAreAudited(t *testing.T) {
	for _, c := range []struct {
		configured string
		sent       []string
		reason     string
	}{
		{"secret", nil, rejectMissing},
		{"secret", []string{""}, rejectMalformed},
		{"secret", []string{"secret", "secret"}, rejectMalformed},
		{"secret", []string{"wrong"}, rejectInvalid},
		{"", []string{""}, rejectNoToken},
		{"", []string{"secret"}, rejectNoToken},
	} {
		r := newFixture(t, func(o *Options) { o.Bootstrap.Token, o.Bootstrap.Previous = c.configured, "" })
		req := newRequest(http.MethodPost, devTokenPath, "", `{"principal":"p:dev"}`)
		req.Header[bootstrapHeader] = c.sent
		r.expectAudit(func() {
			if res := r.sendTo(r.s.httpBootstrap.Handler, req); res.status != http.StatusUnauthorized {
				t.Errorf("configured %q, sent %q: got %s, want 401", c.configured, c.sent, res)
			}
		}, "authentication failed tenant=acme principal=bootstrap reason="+c.reason)
	}
}

func TestRevocationEndsEarlierDevTokens(t *testing.T) {
	r := newFixture(t)
	r.putPolicy("p:alice", "ns.manage", "namespace:acme/ns")
	mint := func() string {
		return r.bootstrap(devTokenPath, "secret", `{"principal":"p:alice","audience":"felix-controlplane"}`).field("felix_token")
	}
	earlier := mint()
	r.revoke(200, "p:alice")
	r.expect(401, "GET", nsPath, earlier, "")
	r.expect(200, "GET", nsPath, mint(), "")
}
