package api

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/testutil"
)

// This test calls every endpoint, for existing and missing resources, with no token, a broker token, another tenant's
// token, no or insufficient permissions, the minimal permission and an operator token.
func TestAuthorizationMatrix(t *testing.T) {
	all := []string{
		permTenant, permNS, permN2, permStream, permCache, permRBACView, permPolicy, permAssign, permOperator,
		permNodeView, permNodeManage,
		"stream.publish:stream:acme/ns/s", "stream.manage:stream:acme/ns/y", "cache.manage:cache:acme/ns/y",
		"node.manage:node:node-1", "rbac.view:cache:acme/ns/c",
		"rbac.policy.manage:cache:acme/ns/*", "rbac.assignment.manage:stream:acme/n2/*", "cache.write:cache:acme/ns/*",
		"group.manage:stream:acme/ns/s",
	}
	exact := func(r *fixture, perms ...string) string {
		c := r.claims(acme, perms...)
		c.Exact = true
		return r.sign(c, acme)
	}
	for i := range apiRoutes {
		rt := &apiRoutes[i]
		name := rt.method + " " + rt.path
		e, exists := endpoints[name]
		if exists == (rt.auth == authNone) {
			t.Errorf("%s: listed in endpoints = %t, want only authenticated routes listed", name, exists)
		}
		if exists == slices.Contains(publicRoutes, name) {
			t.Errorf("%s must be listed in either endpoints or publicRoutes", name)
		}
		if !exists {
			continue
		}
		t.Run(name, func(t *testing.T) {
			r, key := newPopulatedFixture(t)
			broker := r.claims(acme, all...)
			broker.Audience = auth.AudienceBroker
			before := r.c.Image()
			for _, missing := range []bool{false, true} {
				path, body := e.expand(rt.path+e.query, key, missing)
				for caller, token := range map[string]string{"none": "", "broker": r.sign(broker, acme)} {
					if res := r.expect(401, rt.method, path, token, body); res.code() != codeUnauthenticated {
						t.Errorf("%s: %s", caller, res)
					}
				}
				foreign := map[authMode]int{authPathTenant: 401, authAnyTenant: 403, authOperator: 401, authTenantOrOperator: 401}
				r.expect(foreign[rt.auth], rt.method, path,
					r.token(other, "tenant.manage:tenant:other", "stream.publish:stream:other/*/*"), body)
				r.expect(foreign[rt.auth], rt.method, path, r.rbacAdminToken(other), body)
				r.expect(foreign[rt.auth], rt.method, path, r.token(other, permTenant, permRBACView, permPolicy, permAssign), body)
				if e.perm == "" { // the response has only what the caller may see
					continue
				}
				r.expect(403, rt.method, path, exact(r), body)
				// All other permissions combined must not be sufficient.
				others := slices.DeleteFunc(slices.Clone(all), func(perm string) bool {
					return perm == e.perm || e.perm == permQueues && perm == permStream ||
						strings.HasPrefix(e.perm, "kafka.") && (perm == permTenant || strings.HasPrefix(perm, "kafka.")) ||
						rt.auth == authTenantOrOperator && perm == permOperator ||
						strings.HasPrefix(perm, "rbac.view:") &&
							strings.HasPrefix(e.perm, "rbac.view:") ||
						rt.operationID() == "listQueueGroups" && strings.HasSuffix(perm, ":stream:acme/ns/s") ||
						rt.operationID() == "listNamespaces" && strings.HasPrefix(perm, "ns.manage:") ||
						(rt.operationID() == "listStreams" || rt.operationID() == "listCaches") &&
							strings.HasPrefix(perm, strings.TrimRight(e.perm, "sc"))
				})
				r.expect(403, rt.method, path, exact(r, others...), body)
			}
			if r.c.Image() != before {
				t.Error("a rejected request changed the metadata")
			}
			for _, missing := range []bool{false, true} {
				if missing && e.absent == 0 {
					continue
				}
				status := e.ok
				if missing {
					status = e.absent
				}
				path, body := e.expand(rt.path+e.query, key, missing)
				perm := e.perm
				if missing {
					perm = strings.NewReplacer("acme/ns/s", "acme/*/*", "acme/ns/c", "acme/*/*", "acme/ns",
						"acme/*").Replace(perm)
				}
				r, _ := newPopulatedFixture(t)
				r.expect(status, rt.method, path, exact(r, strings.Fields(perm+" "+e.alsoPerm)...), body)
				r, _ = newPopulatedFixture(t)
				if rt.auth == authPathTenant {
					status = 401 // the operator belongs to a different tenant
				}
				r.expect(status, rt.method, path, r.operatorToken(), body)
			}
		})
	}
}

func TestInvalidTokensGetIdenticalResponses(t *testing.T) {
	r := newFixture(t)
	broker := r.claims(acme, "tenant.manage:tenant:acme")
	broker.Audience = auth.AudienceBroker
	good := r.adminToken(acme)
	expired := r.claims(acme, "tenant.manage:tenant:acme")
	expired.Issued, expired.Expires = startTime.Add(-time.Hour), startTime.Add(-2*time.Minute)
	cases := []struct {
		name   string
		header []string
		reason string
	}{
		{"no_header", nil, rejectMissing},
		{"basic", []string{"Basic " + good}, rejectMalformed},
		{"no_scheme", []string{good}, rejectMalformed},
		{"two_tokens", []string{"Bearer " + good + " " + good}, rejectMalformed},
		{"two_with_comma", []string{"Bearer " + good + "," + good}, rejectMalformed},
		{"two_headers", []string{"Bearer " + good, "Bearer " + good}, rejectMalformed},
		{"empty", []string{"Bearer "}, rejectMalformed},
		{"rubbish", []string{"Bearer rubbish"}, rejectMalformed},
		{"broker", []string{"Bearer " + r.sign(broker, acme)}, rejectInvalid},
		{"expired", []string{"Bearer " + r.sign(expired, acme)}, rejectInvalid},
		{"forged", []string{"Bearer " + r.sign(r.claims(acme, "tenant.manage:tenant:acme"), other)}, rejectInvalid},
	}
	before := r.c.Image()
	bodies := map[string]bool{}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			count := r.counter("felix_controlplane_auth_rejected_total", c.reason)
			calls := 0.
			try := func(method, path, body string) {
				req := newRequest(method, path, "", body)
				req.Header["Authorization"] = c.header
				res := r.send(req)
				if res.status != http.StatusUnauthorized || res.header.Get("WWW-Authenticate") != "Bearer" {
					t.Errorf("%s %s: got %s, want 401", method, path, res)
				}
				bodies[res.text] = true
				calls++
			}
			for _, rt := range tenantRoutes {
				try(rt.method, "/v1/tenants/acme"+rt.path, rt.body)
			}
			for _, rt := range operatorRoutes {
				try(rt.method, rt.path, rt.body)
			}
			if got := r.counter("felix_controlplane_auth_rejected_total", c.reason) - count; got != calls {
				t.Errorf("%v requests counted as %s, want %v", got, c.reason, calls)
			}
		})
	}
	if len(bodies) != 1 {
		t.Errorf("got %d distinct responses, want 1: %v", len(bodies), bodies)
	}
	if r.c.Image() != before {
		t.Error("a rejected request changed the metadata")
	}
}

func TestUnknownAndForeignTenantsAreIndistinguishable(t *testing.T) {
	r := newFixture(t)
	token := r.adminToken(other)
	operator := r.operatorToken()
	bodies := map[string]bool{}
	for _, rt := range append(tenantRoutes, struct{ method, path, body string }{http.MethodGet, "", ""},
		struct{ method, path, body string }{http.MethodDelete, "", ""}) {
		for _, tenant := range []string{"nobody", "acme", "$system", "%20", "x%2ey"} {
			res := r.expect(http.StatusUnauthorized, rt.method, "/v1/tenants/"+tenant+rt.path, token, rt.body)
			bodies[res.text] = true
		}
		bodies[r.expect(http.StatusUnauthorized, rt.method, "/v1/tenants/nobody"+rt.path, operator, rt.body).text] = true
	}
	if len(bodies) != 1 {
		t.Errorf("got %d distinct responses, want 1: %v", len(bodies), bodies)
	}
	if got := r.counter("felix_controlplane_auth_rejected_total", rejectTenant); got != float64(len(tenantRoutes)+2) {
		t.Errorf("%v tenant mismatches counted, want %d", got, len(tenantRoutes)+2)
	}
	r.expect(http.StatusNotFound, http.MethodGet, "/v1/tenants/nobody/.well-known/jwks.json", "", "")
	r.expect(http.StatusUnauthorized, http.MethodGet, "/v1/tenants/bare/namespaces", token, "")
}

func TestTokenWhoseClaimsAreNotReadIsNotCountedAsAnotherTenants(t *testing.T) {
	r := newFixture(t)
	foreign := r.adminToken(other)
	_, claimsAndSignature, _ := strings.Cut(foreign, ".")
	wrongAlgorithm := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"RS256"}`)) + "." + claimsAndSignature
	for token, reason := range map[string]string{foreign: rejectTenant, wrongAlgorithm: rejectInvalid} {
		r.expect(http.StatusUnauthorized, http.MethodGet, nsPath, token, "")
		if got := r.counter("felix_controlplane_auth_rejected_total", reason); got != 1 {
			t.Errorf("%v requests counted as %s, want 1", got, reason)
		}
	}
}

func TestForbiddenDoesNotRevealExistence(t *testing.T) {
	r := newFixture(t)
	token := r.token(acme, "stream.publish:stream:acme/*/*", "cache.read:cache:acme/*/*", "node.manage:node:node-1")
	admin := r.rbacAdminToken(acme)
	var before []string
	for _, round := range []string{"missing", "existing"} {
		if round == "existing" {
			r.expect(http.StatusCreated, http.MethodPost, nsPath+"/streams", admin, `{"stream":"s"}`)
			r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/acme/namespaces", admin, `{"namespace":"n2"}`)
			r.expect(http.StatusCreated, http.MethodPost, nsPath+"/caches", admin, `{"cache":"s"}`)
			r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/acme/rbac/policies",
				admin, `{"subject":"role:r","object":"stream:acme/ns/s","action":"stream.publish"}`)
			r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/acme/rbac/groupings",
				admin, `{"user":"p:u","role":"role:r"}`)
		}
		for i, rt := range tenantRoutes {
			res := r.expect(http.StatusForbidden, rt.method, "/v1/tenants/acme"+rt.path, token, rt.body)
			if round == "missing" {
				before = append(before, res.text)
			} else if res.text != before[i] {
				t.Errorf("%s %s: %s when it exists, %s when not", rt.method, rt.path, res.text, before[i])
			}
		}
	}
	for _, rt := range operatorRoutes {
		// A tenant administrator has no cluster permissions.
		if res := r.expect(http.StatusForbidden, rt.method, rt.path, admin, rt.body); res.code() != codeForbidden {
			t.Errorf("%s %s: code %s", rt.method, rt.path, res.code())
		}
	}
	if a, b := r.do(http.MethodGet, "/v1/nodes/none", admin, ""), r.do(http.MethodGet, "/v1/nodes/node-1", admin, ""); a.text != b.text {
		t.Errorf("responses differ for a missing and an existing node: %s, %s", a, b)
	}
	if got := r.counter("felix_controlplane_auth_rejected_total", rejectForbidden); got != float64(2*len(tenantRoutes)+len(operatorRoutes)+2) {
		t.Errorf("wrong count of forbidden requests: %v", got)
	}
	if r.c.Image().Tenant(acme) == nil || r.c.Image().Topic(acme, "ns", "s") == nil {
		t.Error("a forbidden request took effect")
	}
}

// No response or log entry contains a key seed or a client's token.
func TestSecretsAreNotLeaked(t *testing.T) {
	var log bytes.Buffer
	r := newFixture(t, func(o *Options) {
		o.Logger = zap.New(zapcore.NewCore(zapcore.NewJSONEncoder(zap.NewProductionEncoderConfig()),
			zapcore.AddSync(&log), zap.DebugLevel))
	})
	operator, admin := r.operatorToken(), r.adminToken(acme)
	r.bootstrap(devTokenPath, "secret", `{"principal":"p:a"}`)
	r.bootstrap(devTokenPath, "secret but wrong", `{"principal":"p:a"}`)
	r.do(http.MethodGet, "/v1/nodes", operator+"x", "")
	r.do(http.MethodGet, "/v1/tenants/other/namespaces", admin, "")
	defer func() {
		if log.Len() == 0 {
			t.Error("nothing is logged")
		}
		for _, secret := range []string{operator, admin, "secret", "000000000000"} {
			if strings.Contains(log.String(), secret) {
				t.Errorf("log leaks %.20s: %s", secret, log.String())
			}
		}
	}()
	for _, rt := range apiRoutes {
		path := strings.NewReplacer("{tenant}", acme, "{namespace}", "ns", "{stream}", "s", "{kid}", "k", "{node}",
			"node-1").Replace(rt.path)
		for _, token := range []string{operator, admin} {
			if rt.method == http.MethodDelete {
				continue
			}
			res := r.do(rt.method, path, token, `{"tenant_id":"t","namespace":"x","stream":"s"}`)
			if strings.Contains(res.text, token) || strings.Contains(res.text, "000000000000") {
				t.Errorf("%s %s: %s", rt.method, path, res)
			}
		}
	}
	if _, err := json.Marshal(r.c.Image().Tenant(acme)); err == nil {
		t.Error("marshaling a tenant with private keys succeeded, want an error")
	}
}

func TestBearerToken(t *testing.T) {
	for _, c := range []struct{ header, token, reason string }{
		{"Bearer abc", "abc", ""},
		{"bearer  abc ", "abc", ""},
		{"Basic abc", "", rejectMalformed},
		{"Bearer ", "", rejectMalformed},
		{"Bearer abc def", "", rejectMalformed},
		{"Bearer abc\tdef", "", rejectMalformed},
		{"Bearer abc,def", "", rejectMalformed},
	} {
		if token, reason := bearerToken(http.Header{"Authorization": {c.header}}); token != c.token || reason != c.reason {
			t.Errorf("%q: got %q and reason %q, want %q and %q", c.header, token, reason, c.token, c.reason)
		}
	}
}

func TestOperatorAdministersOnlyTenantsThatExist(t *testing.T) {
	r := newFixture(t)
	r.expect(200, "GET", usersPath, r.operatorToken(), "")
	r.expect(401, "GET", "/v1/tenants/nobody/users", r.operatorToken(), "")
}

// A token that is signed with a development node's key file can name the objects of any tenant.
func TestPermissionsOnAnotherTenantHaveNoEffect(t *testing.T) {
	r := newFixture(t)
	for _, c := range []struct {
		permission, method, path, body string
		allowed                        int
	}{
		{"ns.manage:namespace:TENANT/ns", "GET", "/v1/tenants/acme/namespaces", "", 200},
		{"stream.publish:stream:TENANT/ns/s", "GET", nsPath + "/streams?visible=true", "", 200},
		{"rbac.assignment.manage:tenant:TENANT", "POST", rulesPath + "groupings", `{"user":"p:u","role":"role:r"}`, 201},
	} {
		r.expect(403, c.method, c.path, r.token(acme, strings.Replace(c.permission, "TENANT", other, 1)), c.body)
		r.expect(c.allowed, c.method, c.path, r.token(acme, strings.Replace(c.permission, "TENANT", acme, 1)), c.body)
	}
}

func TestDenialForAHostAppliesOnlyToItsAddress(t *testing.T) {
	r, _ := newPopulatedFixture(t)
	r.putPolicy(auth.AllUsers, "deny kafka.describe from 192.0.2.7", "kafka-topic:acme/ns.s")
	for address, want := range map[string]int{"192.0.2.7:1": 403, "192.0.2.8:1": 200} {
		req := newRequest("GET", nsPath+"/streams/s", r.adminToken(acme), "")
		req.RemoteAddr = address
		if res := r.send(req); res.status != want {
			t.Errorf("from %s: got %s, want %d", address, res, want)
		}
	}
}

func TestDenialsAreAuditedWithTheMissingPermission(t *testing.T) {
	r := newFixture(t)
	token := r.token(acme)
	for path, want := range map[string]string{
		"/v1/nodes":           "action=node.view object=cluster:*",
		"/v1/tenants/acme":    "action=tenant.manage object=cluster:*",
		usersPath:             "action=tenant.manage object=tenant:acme",
		nsPath:                "action=ns.manage object=namespace:acme/ns",
		nsPath + "/streams/s": "action=stream.manage object=stream:acme/ns/s",
	} {
		r.expectAudit(func() { r.expect(403, "GET", path, token, "") },
			"permission denied tenant=acme principal=p:test "+want)
	}
}

func TestOneUserCannotHoldAllConnections(t *testing.T) {
	const maxConnections = 32
	for _, name := range []string{"with a token", "with a secret"} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			in := fakeListener{conns: make(chan net.Conn, 1)}
			ln := connlimit.Listen(in, connlimit.Options{Max: maxConnections})
			sendOnNewConnection := func(req *http.Request) testResponse {
				in.conns <- fakeConn{from: "192.0.2.1", closed: make(chan struct{})}
				conn, err := ln.Accept()
				testutil.Must(t, err)
				t.Cleanup(func() { conn.Close() }) // an account lasts only as long as something refers to it
				return r.send(req.WithContext(connlimit.ConnContext(t.Context(), conn)))
			}
			secret := r.createUser("app")
			req := newRequest("GET", nsPath, r.userToken(200, secret, forAPI), "")
			if name == "with a secret" {
				req = newRequest("POST", acmeExchange, "", "")
				req.SetBasicAuth("app", secret)
			}
			res, open := sendOnNewConnection(req), 1
			for ; res.status == 200 && open < maxConnections-1; open++ {
				res = sendOnNewConnection(req)
			}
			if open == 1 || res.status != 503 || res.header.Get("Connection") != "close" {
				t.Errorf("connection %d: got %s %v, want 503 and a closed connection after some successes", open, res, res.header)
			}
			if res := sendOnNewConnection(newRequest("GET", "/v1/nodes", r.operatorToken(), "")); res.status != 200 {
				t.Errorf("another user: got %s, want 200", res)
			}
		})
	}
}
