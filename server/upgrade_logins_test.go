package server_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
)

// This file has the storedState of logins and revocations. The topic "v3-logins" carries their tokens to the check.

const (
	releaseIssuer = "https://logins.invalid"
	releaseTenant = "/v1/tenants/default"
)

// releaseProvider is the identity provider at the time of writing. The check needs none.
type releaseProvider struct {
	key     *ecdsa.PrivateKey
	keysURL string
}

// startReleaseProvider must be called outside fake time, because a node fetches keys over the real network.
func startReleaseProvider(t *testing.T) releaseProvider {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	testutil.Must(t, err)
	keys := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public()}}})
	}))
	t.Cleanup(keys.Close)
	return releaseProvider{key, keys.URL}
}

// callAs sends a request to the control API with a bearer token, and expects a status.
func (f releaseFixture) callAs(token string, status int, request, body string) (response apitypes.Token) {
	f.t.Helper()
	api := testhttp.Client{T: f.t, Addr: f.Nodes[0].Addrs().API}
	got := api.Expect(status, "", request, body, "Authorization: Bearer "+token, "Content-Type: application/json")
	_ = json.Unmarshal([]byte(got.Body), &response) // other responses have no token
	return response
}

// writeLogins signs in two administrators. An operator and then the first of them revoke the second.
func (f releaseFixture) writeLogins(ctx context.Context) {
	f.Nodes[0].CreateStream("v3-logins", 1)
	var key apitypes.Key // the development key is new on every run, so its tokens would not last
	f.must(nil, json.Unmarshal(f.Nodes[0].CallAPI(http.MethodPost, releaseTenant+"/signing-keys", nil), &key))
	f.Nodes[0].CallAPI(http.MethodPost, releaseTenant+"/signing-keys/"+key.ID+"/activate", nil)
	f.Nodes[0].CallAPI(http.MethodPost, releaseTenant+"/idp-issuers", apitypes.Issuer{
		Issuer: releaseIssuer, KeysURL: f.provider.keysURL, Audiences: []string{"felix"},
		Claims: apitypes.ClaimMappings{Groups: "groups"},
	})
	for _, action := range []string{"tenant.manage", "rbac.policy.manage"} {
		f.Nodes[0].CallAPI(http.MethodPost, releaseTenant+"/rbac/policies",
			apitypes.Policy{Subject: auth.GroupSubject(releaseIssuer, "admins"), Action: action, Object: "tenant:default"})
	}
	tokens := map[string]apitypes.Token{}
	for _, person := range []string{"ann", "bob"} {
		signed, err := jwt.NewWithClaims(jwt.SigningMethodES256, jwt.MapClaims{
			"iss": releaseIssuer, "aud": "felix", "sub": person, "groups": []string{"admins"},
			"iat": time.Now().Unix(), "exp": time.Now().Add(time.Minute).Unix(),
		}).SignedString(f.provider.key)
		f.must(nil, err)
		token := f.callAs(signed, http.StatusOK, "POST "+releaseTenant+"/token/exchange",
			fmt.Sprintf(`{"audience":%q}`, auth.AudienceControlPlane))
		f.produce(ctx, f.kafka, "v3-logins", person, token.Token+" "+token.RefreshToken)
		tokens[person] = token
	}
	for _, token := range []string{f.Nodes[0].APIToken(), tokens["ann"].Token} {
		f.callAs(token, http.StatusOK, "POST "+releaseTenant+"/refresh-tokens/revoke",
			fmt.Sprintf(`{"principal_id":%q}`, auth.ExternalPrincipal(releaseIssuer, "bob")))
	}
}

func (f releaseFixture) checkLogins(ctx context.Context) {
	records := f.consume(ctx, "v3-logins", 2)
	for i, want := range []struct{ request, refresh int }{
		{http.StatusOK, http.StatusOK}, {http.StatusUnauthorized, http.StatusForbidden},
	} {
		_, tokens, _ := strings.Cut(records[i], "=")
		token, refreshToken, _ := strings.Cut(tokens, " ")
		f.callAs(token, want.request, "GET "+releaseTenant+"/idp-issuers", "")
		f.callAs("", want.refresh, "POST "+releaseTenant+"/token/refresh", fmt.Sprintf(`{"refresh_token":%q}`, refreshToken))
	}
}
