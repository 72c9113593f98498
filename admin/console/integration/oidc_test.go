package integration

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/oauth2"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// startProvider starts an identity provider that signs in a member of the group "devs" and requires PKCE. Its
// authorization code is the query of the authorization request.
func startProvider(t *testing.T) string {
	key := must[*ecdsa.PrivateKey](t)(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		self := "http://" + r.Host
		response := map[string]any{
			"issuer": self, "jwks_uri": self + "/keys", "authorization_endpoint": self + "/authorize",
			"token_endpoint": self + "/token", "id_token_signing_alg_values_supported": []string{"ES256"},
		}
		switch r.URL.Path {
		case "/authorize":
			query := url.Values{"state": {r.FormValue("state")}, "code": {r.URL.RawQuery}}
			http.Redirect(w, r, r.FormValue("redirect_uri")+"?"+query.Encode(), http.StatusFound)
			return
		case "/keys":
			response["keys"] = []jose.JSONWebKey{{Key: key.Public()}}
		case "/token":
			asked, _ := url.ParseQuery(r.FormValue("code"))
			if asked.Get("code_challenge") != oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) {
				http.Error(w, "wrong verifier", http.StatusBadRequest)
				return
			}
			response["access_token"] = "unused"
			response["id_token"], _ = jwt.NewWithClaims(jwt.SigningMethodES256, jwt.MapClaims{
				"iss": self, "sub": "1", "email": "ann@example.com", "aud": "console", "groups": []string{"devs"},
				"nonce": asked.Get("nonce"), "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix(),
			}).SignedString(key)
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Connection", "close")
		_ = json.NewEncoder(w).Encode(response)
	}))
	t.Cleanup(provider.Close)
	return provider.URL
}

func TestSignInThroughAProvider(t *testing.T) {
	t.Parallel()
	issuer := startProvider(t)
	node := servertest.Start(t, servertest.WithSetting("console.oidc_issuer", issuer),
		servertest.WithSetting("console.oidc_client_id", "console"),
		servertest.WithSetting("exchange_token_ttl_seconds", "1"))
	node.CreateStream("orders", 1)
	b := newBrowser(t, node)
	b.get("/signin").want(http.StatusOK, "Continue with 127.0.0.1")
	b.get("/signin/oidc").want(http.StatusForbidden, "does not trust")

	node.CallAPI(http.MethodPost, "/v1/tenants/default/idp-issuers",
		apitypes.Issuer{Issuer: issuer, Audiences: []string{"console"}, Claims: apitypes.ClaimMappings{Groups: "groups"}})
	node.CallAPI(http.MethodPost, "/v1/tenants/default/rbac/policies",
		apitypes.Policy{Subject: "group:" + issuer + "#devs", Object: "stream:default/default/*", Action: "stream.subscribe"})
	b.get("/signin/oidc?next=/console/streams").want(http.StatusOK, "ann@example.com", "orders").without(`data-dialog="create"`)

	testutil.Eventually(t, "both tokens have been refreshed twice", func() bool {
		b.get("/streams/default/orders/settings").want(http.StatusOK, "Properties")
		return metric(t, node, `felix_controlplane_request_duration_seconds_count{class="2xx",route="/v1/tenants/{tenant}/token/refresh"}`) >= 4
	})
}

func TestCallbackRequiresTheStateAndVerifierOfItsBrowser(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t, servertest.WithSetting("console.oidc_issuer", startProvider(t)),
		servertest.WithSetting("console.oidc_client_id", "console"))
	start := func(b *browser) url.Values {
		b.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
		return must[*url.URL](t)(url.Parse(b.get("/signin/oidc").header.Get("Location"))).Query()
	}
	victim := newBrowser(t, node)
	victim.get("/signin/callback?code=x").want(http.StatusBadRequest, "another browser")
	own, foreign := start(victim), start(newBrowser(t, node))
	code := "&code=" + url.QueryEscape(foreign.Encode())
	victim.get("/signin/callback?state="+foreign.Get("state")+code).want(http.StatusBadRequest, "another browser")
	victim.get("/signin/callback?state="+own.Get("state")+code).want(http.StatusServiceUnavailable, "rejected the sign-in")
}
