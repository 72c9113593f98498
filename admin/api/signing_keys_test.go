package api

import (
	"net/http"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/metadata"
)

func TestSigningKeyRotation(t *testing.T) {
	r := newFixture(t)
	const keys = "/v1/tenants/acme/signing-keys"
	admin := r.adminToken(acme)
	list := func() (current string, verifying []string) {
		res := r.expect(http.StatusOK, http.MethodGet, keys, r.adminToken(acme), "")
		for _, v := range res.body["verifying"].([]any) {
			verifying = append(verifying, v.(string))
		}
		return res.body["current"].(string), verifying
	}
	set := func() (kids []string) {
		res := r.expect(http.StatusOK, http.MethodGet, "/v1/tenants/acme/.well-known/jwks.json", "", "")
		for _, k := range res.body["keys"].([]any) {
			m := k.(map[string]any)
			kids = append(kids, m["kid"].(string))
			if len(m) != 6 || m["kty"] != "OKP" || m["crv"] != "Ed25519" || m["alg"] != "EdDSA" || m["use"] != "sig" ||
				len(m["x"].(string)) != 43 {
				t.Errorf("key %v", m)
			}
		}
		return kids
	}
	first, _ := list()
	staged, _ := r.expect(http.StatusCreated, http.MethodPost, keys, admin, "").body["kid"].(string)
	if current, verifying := list(); current != first || !cmp.Equal(verifying, []string{staged}) ||
		!cmp.Equal(set(), []string{first, staged}) {
		t.Errorf("staged: %s, %v, %v", current, verifying, set())
	}
	r.expect(http.StatusNoContent, http.MethodPost, keys+"/"+staged+"/activate", admin, "")
	if current, verifying := list(); current != staged || !cmp.Equal(verifying, []string{first}) ||
		!cmp.Equal(set(), []string{staged, first}) {
		t.Errorf("activated: %s, %v, %v", current, verifying, set())
	}
	r.expect(http.StatusOK, http.MethodGet, keys, admin, "") // signed with the old key, which still verifies
	r.expect(http.StatusConflict, http.MethodDelete, keys+"/"+staged, admin, "")
	r.expect(http.StatusNoContent, http.MethodDelete, keys+"/"+first, admin, "")
	r.expect(http.StatusUnauthorized, http.MethodGet, keys, admin, "")
	if got := set(); !cmp.Equal(got, []string{staged}) {
		t.Errorf("retired: %v", got)
	}
	admin = r.adminToken(acme)
	for range metadata.MaxSigningKeys - 1 {
		r.expect(http.StatusCreated, http.MethodPost, keys, admin, "")
	}
	if res := r.expect(http.StatusConflict, http.MethodPost, keys, admin, ""); res.code() != metadata.ConflictTooManyKeys {
		t.Errorf("code %s", res.code())
	}
	checkJSON(t, r.expect(http.StatusOK, http.MethodGet, "/v1/tenants/bare/.well-known/jwks.json", "", ""),
		`{"keys":[]}`)
}

// The current signing key cannot be retired, and an unknown key cannot be activated or retired.
func TestInvalidKeyOperations(t *testing.T) {
	r := newFixture(t)
	admin := r.adminToken(acme)
	const keys = "/v1/tenants/acme/signing-keys"
	current, _ := r.expect(http.StatusOK, http.MethodGet, keys, admin, "").body["current"].(string)
	if res := r.expect(http.StatusConflict, http.MethodDelete, keys+"/"+current, admin, ""); res.code() != metadata.ConflictSigningKey {
		t.Errorf("code %s", res.code())
	}
	r.expect(http.StatusNotFound, http.MethodPost, keys+"/none/activate", admin, "")
	r.expect(http.StatusNotFound, http.MethodDelete, keys+"/none", admin, "")
}
