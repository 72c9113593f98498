package console

import (
	"context"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestSignInRequiresThePassword(t *testing.T) {
	b := newFixture(t).newBrowser()
	b.signIn("password", "wrong").want(http.StatusUnauthorized, `value="ann"`)
	b.wantSignedOut()
	b.signIn().wantRedirect("/console/")
	b.wantSignedIn("ann", "default")
}

func TestSessionHasATokenOfItsTenantForEachAudience(t *testing.T) {
	b := newFixture(t).newBrowser()
	b.signIn("tenant", "acme")
	b.wantSignedIn("ann", "acme")
	want := tokens{api: "acme felix-controlplane 1", broker: "acme felix-broker 2"}
	if got, err := b.session().validTokens(); got != want || err != nil {
		t.Errorf("got tokens %q and error %v, want %q", got, err, want)
	}
}

func TestSignInFailsIfItsTokenIsNotValid(t *testing.T) {
	b := newFixture(t, func(_ *fixture, o *Options) {
		o.Verify = func(context.Context, string, string) (*auth.Identity, error) { return nil, auth.ErrRevoked }
	}).newBrowser()
	b.signIn().want(http.StatusUnauthorized)
	b.wantSignedOut()
}

func TestSignInFormIsLimited(t *testing.T) {
	b := newFixture(t).newBrowser()
	b.signIn("padding", strings.Repeat("x", smallFormBytes)).want(http.StatusUnauthorized)
	b.signIn("padding", strings.Repeat("x", smallFormBytes/2)).wantRedirect("/console/")
}

func TestSignInRedirectsOnlyWithinTheConsole(t *testing.T) {
	b := newFixture(t).newBrowser()
	b.signIn("next", "/console/streams?search=x").wantRedirect("/console/streams?search=x")
	for _, next := range []string{
		"https://example.com/console/", "//example.com", "/v1/nodes", "/consoles", "/console/%zz",
		"/console/../v1/nodes", "/console/%2e%2e/v1/nodes", `/console/..\v1\nodes`, `/console/#/../../\example.com`,
	} {
		t.Run(next, func(t *testing.T) {
			newFixture(t).newBrowser().signIn("next", next).wantRedirect("/console/")
		})
	}
}

func TestSessionCookieAttributes(t *testing.T) {
	f := newFixture(t, func(_ *fixture, o *Options) { o.URL = "https://proxy.example" })
	const attributes = "; Path=/console; Max-Age=43200; HttpOnly; "
	for origin, want := range map[string]string{
		"http://127.0.0.1:8443":  "felix_session_8443=ID" + attributes + "SameSite=Lax",
		"https://127.0.0.1:8444": "felix_session_8444=ID" + attributes + "Secure; SameSite=Lax",
		"http://proxy.example":   "felix_session_=ID" + attributes + "Secure; SameSite=Lax",
	} {
		b := f.newBrowser()
		b.origin = origin
		cookie, err := http.ParseSetCookie(b.signIn().Header().Get("Set-Cookie"))
		testutil.Must(t, err)
		if cookie.Value = "ID"; cookie.String() != want {
			t.Errorf("at %s: got %s, want %s", origin, cookie, want)
		}
	}
}

func TestCopyOfACookieEndsWithItsSession(t *testing.T) {
	for name, end := range map[string]func(*browser){
		"sign-out":    func(b *browser) { b.post("/signout") },
		"new sign-in": func(b *browser) { b.signIn() },
		"revocation":  func(b *browser) { b.revoked.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			user, thief := f.newBrowser(), f.newBrowser()
			user.signIn()
			thief.cookies = maps.Clone(user.cookies)
			thief.wantSignedIn("ann", "default")
			end(user)
			thief.wantSignedOut()
		})
	}
}

func TestSignOutDeletesTheCookie(t *testing.T) {
	b := newFixture(t).newBrowser()
	b.signIn()
	for range 2 { // the second time, there is no session
		b.post("/signout").wantRedirect("/console/signin")
		if len(b.cookies) > 0 {
			t.Errorf("the browser still has %v", b.cookies)
		}
	}
}

func TestRevocationEndsTheSessionBeforeItsPasswordIsUsedAgain(t *testing.T) {
	b := newFixture(t).newBrowser()
	b.signIn()
	s := b.session()
	b.revoked.Store(true)
	b.ahead.Add(int64(testTokenLifetime))
	b.wantSignedOut()
	if b.issued != 2 || s.ctx.Err() == nil {
		t.Errorf("got %d tokens and session error %v, want only the first two and an ended session", b.issued, s.ctx.Err())
	}
}

func TestOutageDoesNotSignTheUserOut(t *testing.T) {
	b := newFixture(t).newBrowser()
	b.signIn()
	b.outage = true
	b.ahead.Add(int64(testTokenLifetime))
	b.get("/unknown").want(http.StatusServiceUnavailable, "Sign out")
	b.outage = false
	b.wantSignedIn("ann", "default")
}

// A script would follow a redirect itself, and insert the sign-in form into the page.
func TestScriptWithoutASessionIsToldToNavigateToSignIn(t *testing.T) {
	b := newFixture(t).newBrowser()
	req := b.newRequest(http.MethodGet, "/streams?search=x")
	req.Header.Set("HX-Request", "true")
	res := b.send(req)
	res.want(http.StatusUnauthorized)
	if got, want := res.Header().Get("HX-Redirect"), "/console/signin?next=%2Fconsole%2Fstreams%3Fsearch%3Dx"; got != want {
		t.Errorf("got HX-Redirect %q, want %q", got, want)
	}
}

func TestLinkSignsInOnlyOnce(t *testing.T) {
	f := newFixture(t, inDevelopmentMode)
	link, first, second := f.link, f.newBrowser(), f.newBrowser()
	first.get(link).wantRedirect("/console/")
	first.wantSignedIn("developer", "dev")
	for _, invalid := range []string{link, "/signin/link", f.link + "x"} {
		second.get(invalid).want(http.StatusUnauthorized, "already been used")
		second.wantSignedOut()
	}
	second.get(f.link).wantRedirect("/console/")
	second.wantSignedIn("developer", "dev")
}

func TestUsedLinkLeadsToTheOverviewWhileItsSessionLasts(t *testing.T) {
	b := newFixture(t, inDevelopmentMode).newBrowser()
	link := b.link
	b.get(link)
	b.get(link).wantRedirect("/console/")

	s := b.session()
	s.clients.nativeMu.Lock() // a connection attempt keeps the ended session in the store
	defer s.clients.nativeMu.Unlock()
	s.end()
	b.get(link).want(http.StatusUnauthorized, "already been used")
}

func TestNoLinkIsValidOutsideDevelopmentMode(t *testing.T) {
	b := newFixture(t).newBrowser()
	b.get("/signin/link?code=").want(http.StatusUnauthorized, "not valid")
	b.wantSignedOut()
}

func TestSignInPageOffersTheConfiguredMethods(t *testing.T) {
	plain := newFixture(t).newBrowser().get("/signin")
	plain.want(http.StatusOK, "Password", `name="tenant" value="default"`)
	for offer, configure := range map[string]func(*fixture, *Options){
		"data/dev/console-link":     inDevelopmentMode,
		"Continue with idp.example": func(_ *fixture, o *Options) { o.OIDC.Issuer = "https://idp.example/realm" },
	} {
		newFixture(t, configure).newBrowser().get("/signin").want(http.StatusOK, offer)
		if strings.Contains(plain.Body.String(), offer) {
			t.Errorf("the page offers %q without its setting", offer)
		}
	}
}

func TestOneUserCannotHoldAllConnections(t *testing.T) {
	const maxConnections = 32
	in := memnet.NewListener(&net.TCPAddr{}, 1)
	ln := connlimit.Listen(in, connlimit.Options{Max: maxConnections})
	getOnNewConnection := func(b *browser) testResponse {
		conn, _ := net.Pipe()
		testutil.Must(t, in.Offer(t.Context(), conn))
		conn, err := ln.Accept()
		testutil.Must(t, err)
		t.Cleanup(func() { conn.Close() }) // an account lasts only as long as something refers to it
		return b.send(b.newRequest(http.MethodGet, "/unknown").WithContext(connlimit.ConnContext(t.Context(), conn)))
	}
	f := newFixture(t)
	greedy, other := f.newBrowser(), f.newBrowser()
	greedy.signIn()
	other.signIn("tenant", "acme")
	res := getOnNewConnection(greedy)
	res.want(http.StatusNotFound)
	for open := 1; res.Code == http.StatusNotFound && open < maxConnections-1; open++ {
		res = getOnNewConnection(greedy)
	}
	res.want(http.StatusServiceUnavailable, "too many connections")
	if res.Header().Get("Connection") != "close" {
		t.Error("the rejected connection stays open")
	}
	getOnNewConnection(other).want(http.StatusNotFound)
}

func TestEndedSessionIsReportedWithWhatItPrevented(t *testing.T) {
	b := newFixture(t).newBrowser()
	follow := func(res testResponse) testResponse {
		return b.get(strings.TrimPrefix(res.Header().Get("Location"), Root))
	}
	const publish = "/streams/default/orders/publish"
	follow(b.post(publish, "action", "publish")).
		want(http.StatusUnauthorized, "was not applied", `name="next" value="/console`+publish+`"`)

	download := b.newRequest(http.MethodGet, "/caches/default/c/download?key=k")
	download.Header.Set("Referer", b.origin+"/console/caches/default/c/entry?key=k")
	follow(b.send(download)).want(http.StatusUnauthorized, "has ended", `value="/console/caches/default/c/entry?key=k"`)

	typing := b.newRequest(http.MethodPost, publish, "action", "publish", "show_command", "1")
	typing.Header.Set("HX-Request", "true")
	b.send(typing).want(http.StatusOK, "in a new tab")
}

func TestDevelopmentLinkReturnsToTheRequestedPageOnce(t *testing.T) {
	b := newFixture(t, inDevelopmentMode).newBrowser()
	b.get("/signin?next=" + url.QueryEscape("/console/streams?search=a;b"))
	b.get(b.link).wantRedirect("/console/streams?search=a;b")
	b.get(b.link).wantRedirect("/console/")
}
