package api

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestTenantLifecycle(t *testing.T) {
	r := newFixture(t)
	operator := r.operatorToken()
	checkJSON(t, r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants", operator,
		`{"tenant_id":"new","display_name":"New é"}`), `{"tenant_id":"new","display_name":"New é"}`)
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, "/v1/tenants/new", operator, ""),
		`{"tenant_id":"new","display_name":"New é"}`)
	next := func(last string) string { return encodeCursor("tenants", []string{last}) }
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, "/v1/tenants?limit=2", operator, ""), `{
		"items":[{"tenant_id":"acme","display_name":""},{"tenant_id":"bare","display_name":""}],"next_cursor":"`+next("bare")+`"}`)
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, "/v1/tenants?limit=2&cursor="+next("bare"), operator, ""), `{
		"items":[{"tenant_id":"new","display_name":"New é"},{"tenant_id":"ops","display_name":""}],"next_cursor":"`+next("ops")+`"}`)
	r.expect(http.StatusBadRequest, http.MethodPost, "/v1/tenants",
		operator, `{"tenant_id":"x","display_name":"`+strings.Repeat("n", 257)+`"}`)

	// The new tenant's signing key is usable immediately.
	admin := r.adminToken("new")
	r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/new/namespaces",
		admin, `{"namespace":"a","display_name":"A"}`)
	r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants/new/namespaces/a/streams", admin, `{"stream":"s"}`)
	r.expect(http.StatusForbidden, http.MethodDelete, "/v1/tenants/new", admin, "")
	id := r.c.Image().Topic("new", "a", "s").ID
	r.expect(http.StatusNoContent, http.MethodDelete, "/v1/tenants/new", operator, "")
	r.expect(http.StatusUnauthorized, http.MethodGet, "/v1/tenants/new/namespaces", admin, "")
	r.expect(http.StatusUnauthorized, http.MethodDelete, "/v1/tenants/new", operator, "")
	r.expect(http.StatusNotFound, http.MethodGet, "/v1/tenants/new/.well-known/jwks.json", "", "")
	if m := r.c.Image(); m.Tenant("new") != nil || m.TopicByID(id) != nil || !m.WasDeleted(id) ||
		len(m.Namespaces("new")) != 0 {
		t.Error("tenant was not fully deleted")
	}
}

func TestCreateAndListManyTenants(t *testing.T) {
	testutil.Slow(t)
	r := newFixture(t)
	operator := r.operatorToken()
	for i := range 1000 {
		r.expect(http.StatusCreated, http.MethodPost, "/v1/tenants", operator, fmt.Sprintf(`{"tenant_id":"t%04d"}`, i))
	}
	seen, pages := 0, 0
	for query := "?limit=100"; query != ""; pages++ {
		res := r.expect(http.StatusOK, http.MethodGet, "/v1/tenants"+query, operator, "")
		seen += len(res.body["items"].([]any))
		cursor, more := res.body["next_cursor"].(string)
		if query = ""; more {
			query = "?limit=100&cursor=" + cursor
		}
	}
	if seen != 1004 || pages != 11 {
		t.Errorf("%d tenants on %d pages", seen, pages)
	}
	r.expect(http.StatusNoContent, http.MethodDelete, "/v1/tenants/t0500", operator, "")
}
