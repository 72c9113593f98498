package api

import (
	"net/http"
	"testing"
)

func TestReleaseRequiresExactlyOneAccount(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.Release = nil })
	populate(r)
	for body, status := range map[string]int{
		`{"tenant_id":"acme"}`:                           http.StatusBadRequest,
		`{"tenant_id":"acme","user":"u","no_user":true}`: http.StatusBadRequest,
		`{"tenant_id":"acme","no_user":true}`:            http.StatusServiceUnavailable, // valid, but Release is nil
	} {
		r.expect(status, http.MethodPost, "/v1/usage/release", r.token(acme, permNodeManage), body)
	}
}
