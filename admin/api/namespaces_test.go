package api

import (
	"net/http"
	"testing"
)

func TestNamespaceLifecycle(t *testing.T) {
	r := newFixture(t)
	admin := r.adminToken(acme)
	checkJSON(t, r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/acme/namespaces", admin,
		`{"namespace":"a","display_name":"A"}`), `{"tenant_id":"acme","namespace":"a","display_name":"A"}`)
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, "/v1/tenants/acme/namespaces/a", admin, ""),
		`{"tenant_id":"acme","namespace":"a","display_name":"A"}`)
	one := r.token(acme, "ns.manage:namespace:acme/a")
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, "/v1/tenants/acme/namespaces", one, ""),
		`{"items":[{"tenant_id":"acme","namespace":"a","display_name":"A"}]}`)
	r.expect(http.StatusForbidden, http.MethodGet, nsPath, one, "")
	r.expect(http.StatusForbidden, http.MethodPost, "/v1/tenants/acme/namespaces", one, `{"namespace":"b"}`)
	r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/acme/namespaces/a/streams", one, `{"stream":"s"}`)
	r.expect(http.StatusNoContent, http.MethodDelete, "/v1/tenants/acme/namespaces/a", one, "")
	r.expect(http.StatusNotFound, http.MethodDelete, "/v1/tenants/acme/namespaces/a", one, "")
	r.expect(http.StatusNotFound, http.MethodGet, "/v1/tenants/acme/namespaces/a", one, "")
	r.expect(http.StatusNotFound, http.MethodGet, "/v1/tenants/acme/namespaces/a/streams", one, "")
	r.expect(http.StatusNotFound, http.MethodPost, "/v1/tenants/acme/namespaces/a/streams", one, `{"stream":"s"}`)
	if r.c.Image().Topic(acme, "a", "s") != nil {
		t.Error("stream survived the deletion of its namespace")
	}
	r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/acme/namespaces", one, `{"namespace":"a"}`)
}
