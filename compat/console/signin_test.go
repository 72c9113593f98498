package console

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

func TestSignInLinkWorksOnce(t *testing.T) {
	link := shared.link(t)
	first, second := newPage(t, shared.url(0)), newPage(t, shared.url(0))
	first.open(link)
	first.seeIn("nav", "Topics")
	if cookies := first.eval("document.cookie"); cookies != "" {
		t.Errorf("scripts can read the cookies %q", cookies)
	}
	second.open(link)
	second.see("already been used")

	first.click("Sign out")
	first.open("/streams")
	first.seeIn("h1", "Sign in")
}

func TestPasswordSignInReturnsToTheRequestedPage(t *testing.T) {
	secret := shared.createUser(t, "pat", "--grant 'stream.subscribe:*'")
	p := newPage(t, shared.url(0))
	p.open("/streams?search=abc")
	p.screenshot("signin")
	p.fill("user", "pat", "password", "wrong")
	p.click("Sign in")
	p.seeIn("[role=alert]", "wrong")
	p.expectValue("user", "pat")
	p.fill("password", secret)
	p.click("Sign in")
	p.expectValue("search", "abc")

	shared.run(t, "felixctl user rm pat --yes")
	eventually(t, "the session ends", func() bool { return strings.Contains(p.fetch("/streams"), "<h1>Sign in") })
}

// expireSession removes the session cookie, as the browser does at the end of the session's lifetime.
func (p *page) expireSession() {
	p.Helper()
	_, err := chromedp.Call(p.ctx, network.ClearBrowserCookies, struct{}{})
	check(p.T, err)
}

func TestExpiredSessionIsReportedAndReturnsToThePage(t *testing.T) {
	shared.run(t, "felixctl topic create expiry --partitions 1; felixctl cache create expiry-keys; "+
		"felixctl cache put expiry-keys k v")
	p := shared.admin(t)
	p.open("/streams/default/expiry/publish")
	p.expireSession()
	p.fill("value", "lost")
	p.see("Your session has ended", "in a new tab")
	p.expectValue("value", "lost")
	p.click("Publish record")
	p.seeIn("[role=alert]", "the form was not applied")
	p.screenshot("session-ended")
	p.open(shared.link(t))
	p.fill("value", "stored")
	p.click("Publish record")
	p.see("at offset 0")

	p.open("/caches/default/expiry-keys/entry?key=k")
	p.expireSession()
	p.click("Download")
	p.seeIn("[role=alert]", "Your session has ended")
	p.open(shared.link(t))
	p.seeIn("a", "Download")

	p.open("/") // it refreshes itself
	p.expireSession()
	p.seeIn("h1", "Sign in")
}

// startProvider starts an OpenID Connect provider from a script with its arguments, and returns its URL.
func startProvider(t *testing.T, script string, args ...string) (issuer string) {
	t.Helper()
	provider, err := harness.StartProcess(filepath.Join(t.TempDir(), "provider.log"),
		append([]string{"node", filepath.Join(harness.ModuleDir(), "native", "oidc", script)}, args...)...)
	check(t, err)
	t.Cleanup(func() { check(t, provider.Kill()) })
	check(t, provider.WaitReady(t.Context(), func() bool {
		issuer = regexp.MustCompile(`(?m)^http://\S+$`).FindString(provider.LogTail())
		return issuer != ""
	}))
	return issuer
}

func TestSignInWithIdentityProvider(t *testing.T) {
	issuer := startProvider(t, "provider.js")
	c := newCluster(t, 3, "FELIX_CONSOLE_OIDC_ISSUER="+issuer, "FELIX_CONSOLE_OIDC_CLIENT_ID=felix",
		"FELIX_CONSOLE_OIDC_SCOPES=groups")
	c.run(t, fmt.Sprintf(`felixctl issuer add %s --audience felix --groups-claim groups
		felixctl rbac policy add 'group:%[1]s#devs' namespace:default/default ns.manage`, issuer))
	signInAs := func(name string) *page {
		p := newPage(t, c.url(0))
		p.open("/streams")
		p.click("Continue with " + strings.TrimPrefix(issuer, "http://"))
		p.fill("login", name, "password", "any")
		p.click("Sign-in")
		p.click("Continue")
		return p
	}
	signInAs("mallory").seeIn("[role=alert]", "no permissions")

	p := signInAs("alice")
	p.seeIn(".who", "alice")
	p.click("Create topic")
	p.fill("name", "by-alice")
	p.submit()
	c.expect(t, "felixctl stream ls", "by-alice")

	c.run(t, "felixctl issuer revoke "+issuer+" alice")
	eventually(t, "the session ends", func() bool { return strings.Contains(p.fetch("/streams"), "<h1>Sign in") })
}

func TestSignInWithIdentityProviderBehindATLSProxy(t *testing.T) {
	proxy := httptest.NewUnstartedServer(nil)
	defer proxy.Close()
	_, port, err := net.SplitHostPort(proxy.Listener.Addr().String())
	check(t, err)
	origin := "https://felix.localhost:" + port // Chromium resolves it to the loopback address
	issuer := startProvider(t, "web_provider.js", origin+"/console/signin/callback")
	c := newCluster(t, 1, "FELIX_CONSOLE_URL="+origin, "FELIX_CONSOLE_OIDC_ISSUER="+issuer,
		"FELIX_CONSOLE_OIDC_CLIENT_ID=felix", "FELIX_CONSOLE_OIDC_CLIENT_SECRET=felix-secret",
		"FELIX_CONSOLE_OIDC_SCOPES=groups")
	proxy.Config.Handler = httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: c.Nodes[0].ListenerAddr("api")})
	proxy.StartTLS()
	defer proxy.CloseClientConnections()
	c.run(t, fmt.Sprintf(`felixctl issuer add %s --audience felix --groups-claim groups
		felixctl rbac policy add 'group:%[1]s#devs' namespace:default/default ns.manage
		felixctl topic create orders --partitions 1`, issuer))

	p := newPage(t, origin+"/console")
	p.open("/streams/default/orders/publish")
	p.click("Continue with " + strings.TrimPrefix(issuer, "http://"))
	p.fill("login", "alice", "password", "any")
	p.click("Sign-in")
	p.click("Continue")
	p.fill("value", "through the proxy", "schema", "on")
	p.click("Publish record")
	p.see("at offset 0", "alice")
	if got := p.eval("location.origin"); got != origin {
		t.Errorf("the browser is at %s, want %s", got, origin)
	}
	cookies, err := chromedp.Call(p.ctx, network.GetCookies, network.GetCookiesParams{})
	check(t, err)
	if len(cookies.Cookies) != 1 || !cookies.Cookies[0].Secure {
		t.Errorf("got the cookies %+v, want only a secure session cookie", cookies.Cookies)
	}
}

// securedCluster follows docs/guides/production.md. The guide uses fixed ports, so each node has its own loopback
// address. It returns the URL of the first node's console and the directory that felix init wrote.
func securedCluster(t *testing.T) (url, dir string) {
	t.Helper()
	felix, err := harness.FelixBinary()
	check(t, err)
	dir = t.TempDir()
	subnet := fmt.Sprintf("127.%d.%d.", 1+rand.IntN(254), rand.IntN(256))
	_, err = shell(t, "", fmt.Sprintf("felix init --dir %s node-1@%[2]s1 node-2@%[2]s2 node-3@%[2]s3", dir, subnet))
	check(t, err)
	var nodes []*harness.Process
	for _, n := range []string{"1", "2", "3"} {
		home := filepath.Join(dir, "node-"+n)
		node, err := harness.Command{
			Argv:    []string{felix, "serve", "--config", filepath.Join(home, "felix.yml"), "--ready-file", home + ".ready"},
			Env:     []string{"FELIX_DATA_DIR=" + home + ".data", "FELIX_METRICS_LISTEN=" + subnet + n + ":8080"},
			LogPath: home + ".log",
		}.Start()
		check(t, err)
		t.Cleanup(func() { check(t, node.Kill()) })
		nodes = append(nodes, node)
	}
	for _, node := range nodes {
		readyFile := node.Argv[len(node.Argv)-1]
		check(t, node.WaitReady(t.Context(), func() bool { return harness.ReadReadyFile(readyFile) != nil }))
	}
	return "https://" + subnet + "1:8443/console", dir
}

func TestSecuredCluster(t *testing.T) {
	url, dir := securedCluster(t)
	_, err := shell(t, filepath.Join(dir, "felixctl.toml"), `export NO_PROXY='*'
		felixctl stream create orders --shards 3 --consistency quorum
		seq -f %g:parcel 30 | felixctl pub orders --key-delim :
		felixctl group reset-offsets packers --topic orders --to-earliest --execute
		felixctl cache create sessions --shards 3; felixctl cache put sessions anna online`)
	check(t, err)
	p := signIn(t, url, "admin", strings.TrimSpace(testutil.ReadFile(t, filepath.Join(dir, "admin.secret"))))
	p.seeIn(".health", "Healthy")
	p.click("Topics")
	p.seeRow("orders", "Quorum", "30")
	p.click("Groups")
	p.seeRow("packers", "orders 0 30")
	p.open("/caches/default/sessions")
	p.seeRow("anna online")
	p.click("Access")
	p.click("Create user")
	p.fill("name", "shop")
	p.submit()
	secret := p.secret()
	p.click("Add rule")
	p.fill("allow", "stream.subscribe", "object", "stream:default/default/orders")
	p.submit()
	shop := signIn(t, url, "shop", secret)
	shop.open("/streams/default/orders")
	shop.see("parcel")
	shop.open("/nodes")
	shop.see("node.view")

	p.click("Sign out")
	p.open("/signin/link?code=")
	p.seeIn("h1", "Sign in")
	p.seeNo("body", "development mode")
}
