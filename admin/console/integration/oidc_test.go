package integration

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/console/internal/oidctest"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestSignInThroughAProvider(t *testing.T) {
	t.Parallel()
	issuer := oidctest.Start(t, "")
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
	node := servertest.Start(t, servertest.WithSetting("console.oidc_issuer", oidctest.Start(t, "")),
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
