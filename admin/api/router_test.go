package api

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
)

func TestEveryRouteRejectsUnsafePathParameters(t *testing.T) {
	r, key := newPopulatedFixture(t)
	for i := range apiRoutes {
		rt := &apiRoutes[i]
		for at, s := range strings.Split(rt.path, "/") {
			if !strings.HasPrefix(s, "{") {
				continue
			}
			for _, bad := range []string{"a%00b", "a%2Fb", "%2e%2e", "%ff"} {
				path, _ := endpoints[rt.method+" "+rt.path].expand(rt.path, key, false)
				parts := strings.Split(path, "/")
				parts[at] = bad
				r.expect(http.StatusBadRequest, rt.method, strings.Join(parts, "/"), r.tokenFor(rt), "")
			}
			schemas.markSeen(rt, http.StatusBadRequest) // rejected before routing, so record it manually
		}
	}
}

func TestPathTraversalIsRejected(t *testing.T) {
	r := newFixture(t)
	token := r.operatorToken()
	for _, path := range []string{
		"/v1/tenants/acme%2Fnamespaces", "/v1/tenants/acme%2fnamespaces/ns", "/v1/tenants/..", "/v1/tenants/%2e%2e",
		"/v1/tenants/%2E%2e/nodes",
		"/v1/tenants/acme/../../nodes", "/v1/nodes/../tenants", "/v1/./nodes", "/v1/tenants/a%00b", "/v1/nodes/%00",
		"/v1/nodes/%ff",
	} {
		for _, method := range []string{http.MethodGet, http.MethodDelete, http.MethodPost} {
			r.expect(http.StatusBadRequest, method, path, token, "")
		}
	}
	for _, path := range []string{
		"/", "//v1/nodes", "/v1//nodes", "/v1/nodes/", "/v1", "/v2/nodes", "/v1/caches",
		"/v1/tenants/acme/namespaces/ns/groups", strings.Repeat("/x", 100),
	} {
		r.expect(http.StatusNotFound, http.MethodGet, path, token, "")
	}
	// These decode to ordinary names: an embedded dot is allowed, and double encoding is decoded only once.
	r.expect(http.StatusNotFound, http.MethodGet, "/v1/nodes/a%2Eb", token, "")
	r.expect(http.StatusNotFound, http.MethodGet, "/v1/nodes/%252F", token, "")
	res := r.expect(http.StatusMethodNotAllowed, http.MethodPut, "/v1/tenants/acme", token, "")
	if got := res.header.Get("Allow"); got != "DELETE, GET" {
		t.Errorf("Allow is %q", got)
	}
}

func FuzzPath(f *testing.F) {
	for _, s := range []string{
		"/v1/tenants/a%2Fb", "/v1/../x", "//", "/%00", "/v1/tenants/acme/namespaces/ns/streams/s", "/a%ff", "/%252F",
	} {
		f.Add(s)
	}
	router := newRouter(apiRoutes)
	f.Fuzz(func(t *testing.T, path string) {
		u, err := url.ParseRequestURI(path)
		if err != nil {
			return
		}
		segments, err := splitPath(u)
		if err != nil {
			return
		}
		for i, s := range segments {
			if i == 4 && segments[3] == "idp-issuers" && strings.Contains(s, "://") {
				s = strings.ReplaceAll(s, "/", "") // an issuer is a URL
			}
			if strings.ContainsAny(s, "/\x00") || s == "." || s == ".." {
				t.Errorf("path %q yields unsafe segment %q", path, s)
			}
		}
		for i := range router.routes {
			if params, ok := router.routes[i].match(segments); ok &&
				strings.Count(u.EscapedPath(), "/") != strings.Count(router.routes[i].path, "/") {
				t.Errorf("path %q wrongly matches %s with parameters %v", path, router.routes[i].path, params)
			}
		}
	})
}

// Routes are unique and complete, and every authenticated route names a permission.
func TestRouteTableIsConsistent(t *testing.T) {
	seen := map[string]bool{}
	for _, rt := range apiRoutes {
		key := rt.method + " " + rt.path
		if seen[key] {
			t.Errorf("duplicate route %s", key)
		}
		seen[key] = true
		if rt.handle == nil || rt.summary == "" || !strings.HasPrefix(rt.path, "/v1/") {
			t.Errorf("%s lacks a handler, summary or /v1/ prefix", key)
		}
		if (rt.auth == authNone) != (rt.perm == "") {
			t.Errorf("%s: permission %q does not match the auth mode", key, rt.perm)
		}
		if (rt.auth != authAnyTenant) != strings.Contains(rt.path, "{tenant}") &&
			rt.auth != authNone {
			t.Errorf("%s: path does not match the auth mode", key)
		}
	}
}
