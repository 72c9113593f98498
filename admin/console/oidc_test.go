package console

import (
	"net/http"
	"net/url"
	"slices"
	"testing"

	"github.com/felixlog/felix/admin/console/internal/oidctest"
	"github.com/felixlog/felix/internal/testutil"
)

func withProvider(clientSecret string) func(*fixture, *Options) {
	return func(f *fixture, o *Options) {
		o.OIDC = OIDCOptions{
			Issuer: oidctest.Start(f.t, clientSecret), ClientID: "console", ClientSecret: clientSecret,
			Scopes: []string{"email"},
		}
	}
}

// startOIDC starts a sign-in, and returns the query of the authorization request.
func (b *browser) startOIDC(query string) url.Values {
	b.t.Helper()
	res := b.get("/signin/oidc" + query)
	res.want(http.StatusSeeOther)
	target, err := url.Parse(res.Header().Get("Location"))
	testutil.Must(b.t, err)
	return target.Query()
}

// finishOIDC returns from the provider with its response to an authorization request.
func (b *browser) finishOIDC(asked url.Values) testResponse {
	return b.get(callbackPath + "?" + url.Values{"state": {asked.Get("state")}, "code": {asked.Encode()}}.Encode())
}

func TestProviderSignsInToTheRequestedTenantAndPage(t *testing.T) {
	for name, secret := range map[string]string{"public client": "", "confidential client": "s3cret"} {
		t.Run(name, func(t *testing.T) {
			b := newFixture(t, withProvider(secret)).newBrowser()
			asked := b.startOIDC("?tenant=acme&next=/console/streams")
			if asked.Get("redirect_uri") != b.origin+"/console/signin/callback" || asked.Get("scope") != "openid email" {
				t.Errorf("the authorization request is %v", asked)
			}
			b.finishOIDC(asked).wantRedirect("/console/streams")
			b.wantSignedIn("ann@example.com", "acme")
		})
	}
}

func TestCallbackRejectsTheResponseToAnotherRequest(t *testing.T) {
	f := newFixture(t, withProvider(""))
	for _, c := range []struct {
		changed string
		status  int
		want    string
	}{
		{"state", http.StatusBadRequest, "another browser"},
		{"nonce", http.StatusBadRequest, "another sign-in"},
		{"code_challenge", http.StatusServiceUnavailable, "rejected the sign-in"},
		{"client_id", http.StatusServiceUnavailable, "rejected the sign-in"},
	} {
		b := f.newBrowser()
		asked := b.startOIDC("")
		asked.Set(c.changed, "other")
		b.finishOIDC(asked).want(c.status, c.want)
		b.wantSignedOut()
	}
	b := f.newBrowser()
	b.finishOIDC(b.startOIDC("")).wantRedirect("/console/")
	b.wantSignedIn("ann@example.com", "default")
}

func TestCallbackRequiresAPendingSignIn(t *testing.T) {
	b := newFixture(t, withProvider("")).newBrowser()
	b.finishOIDC(url.Values{}).want(http.StatusBadRequest, "another browser")
	asked := b.startOIDC("")
	b.finishOIDC(asked).wantRedirect("/console/")
	b.finishOIDC(asked).want(http.StatusBadRequest, "has expired")
}

func TestCallbackShowsTheErrorOfTheProvider(t *testing.T) {
	b := newFixture(t, withProvider("")).newBrowser()
	b.get(callbackPath+"?error=access_denied&state="+b.startOIDC("").Get("state")).
		want(http.StatusBadRequest, "access_denied")
	b.wantSignedOut()
}

func TestProviderRoutesRequireAnIssuer(t *testing.T) {
	b := newFixture(t).newBrowser()
	b.signIn()
	b.get("/signin/oidc").want(http.StatusNotFound)
	b.get(callbackPath).want(http.StatusNotFound)
}

// The ID token may expire long before the session, and a refresh token is valid only once.
func TestProviderSessionRenewsWithItsLatestRefreshTokens(t *testing.T) {
	b := newFixture(t, withProvider("")).newBrowser()
	b.finishOIDC(b.startOIDC(""))
	for range 2 {
		b.ahead.Add(int64(testTokenLifetime))
		b.wantSignedIn("ann@example.com", "default")
	}
	want := []string{
		"provider", "provider",
		"default felix-controlplane 1", "default felix-broker 2",
		"default felix-controlplane 3", "default felix-broker 4",
	}
	if !slices.Equal(b.grants, want) {
		t.Errorf("tokens were issued for %q, want %q", b.grants, want)
	}
	if got, err := b.session().brokerToken(t.Context()); got != "default felix-broker 6" || err != nil {
		t.Errorf("got broker token %q and error %v, want the latest", got, err)
	}
}
