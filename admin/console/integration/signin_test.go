package integration

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/server/servertest"
)

const readStreams = "stream.subscribe:stream:default/default/*"

func TestLinkWorksOnce(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	link, first := signInLink(t, node), newBrowser(t, node)
	first.get(link).want(http.StatusOK, "Sign out")
	first.get(link).want(http.StatusOK, "Sign out")
	newBrowser(t, node).get(link).want(http.StatusUnauthorized, "already been used")
	newBrowser(t, node).get("/signin/link").want(http.StatusUnauthorized)
	signInByLink(t, node)
}

func TestSignInReturnsToTheRequestedPage(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	secret, b := createUser(t, node, "ann", readStreams), newBrowser(t, node)
	b.get("/streams?search=x").want(http.StatusOK, `name="next" value="/console/streams?search=x"`)
	b.post("/signin", "user", "ann", "password", "wrong").
		want(http.StatusUnauthorized, "secret is wrong", `value="ann"`).without(`value="wrong"`)
	b.post("/signin", "user", "ann", "password", secret, "padding", strings.Repeat("x", 16<<10)).want(http.StatusUnauthorized)
	for next, want := range map[string]string{
		"/console/streams?search=x": "/streams?search=x", "//example.com": "/", "https://example.com/console/": "/",
		`/console/../\example.com`: "/", `/console/#/../../\example.com`: "/",
	} {
		if got := b.post("/signin", "user", "ann", "password", secret, "next", next).want(http.StatusOK).url; got != want {
			t.Errorf("next=%s led to %s, want %s", next, got, want)
		}
	}
}

func TestSignOutInvalidatesTheCookie(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	b := newBrowser(t, node)
	b.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	cookie := must[*http.Cookie](t)(http.ParseSetCookie(b.get(signInLink(t, node)).header.Get("Set-Cookie")))
	if !cookie.HttpOnly || cookie.SameSite != http.SameSiteLaxMode {
		t.Errorf("the cookie %s is not HttpOnly and SameSite=Lax", cookie)
	}
	b.post("/signout").want(http.StatusSeeOther)
	b.client.Jar.SetCookies(must[*url.URL](t)(url.Parse(b.base)), []*http.Cookie{cookie})
	b.get("/streams").want(http.StatusSeeOther, "/console/signin")
}

func TestRevocationEndsTheSessionAndItsTail(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	b := signIn(t, node, "ann", createUser(t, node, "ann", readStreams))
	tail := b.listen("/streams/default/orders/tail/events")
	tail.until("Live")
	node.CallAPI(http.MethodPost, "/v1/tenants/default/refresh-tokens/revoke", apitypes.RevokeRequest{Principal: "user:ann"})
	tail.until("Your session has ended")
	b.get("/streams").want(http.StatusOK, "Password")
}

func TestCrossSiteRequestsAndRebindingAreRejected(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t, servertest.WithSetting("console.url", "https://felix.example.com"))
	b := signInByLink(t, node)
	for _, tt := range []struct {
		method, headers string
		want            int
	}{
		{"POST", "Sec-Fetch-Site=cross-site", http.StatusForbidden},
		{"POST", "Sec-Fetch-Site=same-site", http.StatusForbidden},
		{"POST", "Origin=http://127.0.0.1:1", http.StatusForbidden},
		{"GET", "Sec-Fetch-Site=same-site Sec-Fetch-Dest=empty", http.StatusForbidden},
		{"GET", "Sec-Fetch-Site=cross-site Sec-Fetch-Dest=document", http.StatusOK},
		{"GET", "Host=attacker.example.com", http.StatusMisdirectedRequest},
		{"GET", "Host=localhost.example.com", http.StatusMisdirectedRequest},
		{"GET", "Host=felix.example.com", http.StatusOK},
		{"GET", "Host=localhost:8443", http.StatusOK},
	} {
		req := b.newRequest(tt.method, "/streams", "action", "create", "name", "forged")
		for header := range strings.FieldsSeq(tt.headers) {
			name, value, _ := strings.Cut(header, "=")
			req.Header.Set(name, value)
		}
		req.Host = req.Header.Get("Host")
		if got := b.do(req); got.status != tt.want || !strings.HasPrefix(got.header.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s with %s: status %d and headers %v, want %d and a policy", tt.method, tt.headers, got.status, got.header, tt.want)
		}
	}
	b.get("/streams").want(http.StatusOK).without("forged")
}

func TestConsoleCanBeDisabled(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t, servertest.WithSetting("console.enabled", "false"))
	newBrowser(t, node).get("/signin").want(http.StatusNotFound, "not_found")
}
