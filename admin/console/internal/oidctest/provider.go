package oidctest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/oauth2"

	"github.com/felixlog/felix/internal/testutil"
)

// Start starts a provider that signs in a member of the group "devs", and returns its URL. It requires PKCE, and basic
// authentication with clientSecret, or none if that is empty.
//
// An authorization code is the query of the authorization request, so a test can obtain a token with another nonce or
// audience. The first attempt to redeem a code spends it.
func Start(t *testing.T, clientSecret string) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	testutil.Must(t, err)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil)
	testutil.Must(t, err)
	var spent sync.Map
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
			_, isSpent := spent.LoadOrStore(r.FormValue("code"), true)
			_, secret, isBasic := r.BasicAuth()
			isClient := secret == clientSecret && isBasic == (clientSecret != "")
			hasVerifier := asked.Get("code_challenge") == oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier"))
			if isSpent || !isClient || !hasVerifier {
				http.Error(w, "wrong code, client or verifier", http.StatusBadRequest)
				return
			}
			response["access_token"] = "unused"
			response["id_token"], _ = jwt.Signed(signer).Claims(map[string]any{
				"iss": self, "sub": "1", "email": "ann@example.com", "aud": asked.Get("client_id"), "groups": []string{"devs"},
				"nonce": asked.Get("nonce"), "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix(),
			}).Serialize()
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Connection", "close")
		_ = json.NewEncoder(w).Encode(response)
	}))
	t.Cleanup(provider.Close)
	return provider.URL
}
