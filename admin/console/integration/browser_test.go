package integration

import (
	"encoding/json"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// browser is an HTTP client with cookies. Its paths are relative to /console.
type browser struct {
	t      testing.TB
	base   string
	client *http.Client
}

// page is a response, after redirects.
type page struct {
	t      testing.TB
	status int
	body   string
	url    string // path and query, relative to /console
	header http.Header
}

func must[T any](t testing.TB) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func newBrowser(t testing.TB, node *servertest.Server) *browser {
	client := &http.Client{
		Jar: must[*cookiejar.Jar](t)(cookiejar.New(nil)), Transport: &http.Transport{DisableKeepAlives: true},
	}
	return &browser{t, "http://" + node.Addrs().API + "/console", client}
}

// signInLink returns the node's current single-use link, relative to /console.
func signInLink(t testing.TB, node *servertest.Server) string {
	link := must[[]byte](t)(os.ReadFile(filepath.Join(node.DataDir(), "dev", "console-link")))
	return strings.TrimPrefix(strings.TrimSpace(string(link)), newBrowser(t, node).base)
}

func signInByLink(t testing.TB, node *servertest.Server) *browser {
	t.Helper()
	b := newBrowser(t, node)
	b.get(signInLink(t, node)).want(http.StatusOK, "Sign out")
	return b
}

func signIn(t testing.TB, node *servertest.Server, user, secret string) *browser {
	t.Helper()
	b := newBrowser(t, node)
	b.post("/signin", "user", user, "password", secret).want(http.StatusOK, "Sign out")
	return b
}

// createUser creates a user with permissions such as "stream.subscribe:stream:default/default/*", and returns its secret.
func createUser(t testing.TB, node *servertest.Server, name string, permissions ...string) string {
	t.Helper()
	var user apitypes.UserSecret
	body := node.CallAPI(http.MethodPost, "/v1/tenants/default/users",
		apitypes.CreateUserRequest{Name: name, Permissions: permissions})
	if err := json.Unmarshal(body, &user); err != nil {
		t.Fatal(err)
	}
	return user.Secret
}

// newRequest returns a request whose form has the given names and values.
func (b *browser) newRequest(method, path string, fields ...string) *http.Request {
	form := url.Values{}
	for pair := range slices.Chunk(fields, 2) {
		form.Add(pair[0], pair[1])
	}
	req := must[*http.Request](b.t)(
		http.NewRequestWithContext(b.t.Context(), method, b.base+path, strings.NewReader(form.Encode())),
	)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return req
}

func (b *browser) do(req *http.Request) page {
	b.t.Helper()
	resp, err := b.client.Do(req)
	if err != nil {
		b.t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	body := must[[]byte](b.t)(io.ReadAll(resp.Body))
	return page{b.t, resp.StatusCode, string(body), strings.TrimPrefix(resp.Request.URL.String(), b.base), resp.Header}
}

func (b *browser) get(path string) page {
	b.t.Helper()
	return b.do(b.newRequest(http.MethodGet, path))
}

func (b *browser) post(path string, fields ...string) page {
	b.t.Helper()
	return b.do(b.newRequest(http.MethodPost, path, fields...))
}

// await reloads a page until it contains all the texts.
func (b *browser) await(path string, texts ...string) (p page) {
	b.t.Helper()
	testutil.Eventually(b.t, fmt.Sprintf("%s contains %q", path, texts), func() bool {
		p = b.get(path)
		return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(p.body, text) })
	})
	return p
}

// want checks the status, and that the page contains each text once entities are decoded.
func (p page) want(status int, texts ...string) page {
	p.t.Helper()
	if p.status != status {
		p.t.Fatalf("%s: status %d, want %d:\n%s", p.url, p.status, status, p.main())
	}
	for _, text := range texts {
		if !strings.Contains(html.UnescapeString(p.body), text) {
			p.t.Fatalf("%s does not contain %q:\n%s", p.url, text, p.main())
		}
	}
	return p
}

// without checks that the page's HTML contains none of the texts.
func (p page) without(texts ...string) page {
	p.t.Helper()
	for _, text := range texts {
		if strings.Contains(p.body, text) {
			p.t.Fatalf("%s contains %q:\n%s", p.url, text, p.main())
		}
	}
	return p
}

// main returns the start of the page's content, for failure messages.
func (p page) main() string {
	text := strings.Join(strings.Fields(p.body[max(0, strings.Index(p.body, "<main")):]), " ")
	return text[:min(len(text), 4000)]
}
