package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testutil"
)

// fixture is a console in front of a fake REST API, which only issues tokens. A token is "TENANT AUDIENCE N".
type fixture struct {
	t       *testing.T
	console *Console
	link    string       // the latest sign-in link of development mode
	ahead   atomic.Int64 // how far the console's clock is ahead, as a time.Duration
	revoked atomic.Bool  // ends all identities
	outage  bool         // makes the API fail
	issued  int          // counts tokens
	grants  []string     // for each token, the user, refresh token or "provider" that it was issued for
}

func newFixture(t *testing.T, change ...func(*fixture, *Options)) *fixture {
	t.Helper()
	f := &fixture{t: t}
	opts := Options{
		API: http.HandlerFunc(f.serveAPI), Verify: f.verify, DefaultTenant: "default", Logger: zap.NewNop(), Now: f.now,
	}
	for _, c := range change {
		c(f, &opts)
	}
	var err error
	f.console, err = New(opts)
	testutil.Must(t, err)
	t.Cleanup(f.console.Close)
	return f
}

func inDevelopmentMode(f *fixture, o *Options) {
	o.Developer = &Developer{
		Tenant: "dev", LinkFile: "data/dev/console-link",
		Tokens:      func() (string, string, error) { return "dev " + auth.AudienceControlPlane, "", nil },
		PublishLink: func(path string) error { f.link = strings.TrimPrefix(path, Root); return nil },
	}
}

func (f *fixture) now() time.Time { return time.Now().Add(time.Duration(f.ahead.Load())) }

// serveAPI accepts the password "secret" for any user, any provider's token, and any refresh token.
func (f *fixture) serveAPI(w http.ResponseWriter, r *http.Request) {
	var req apitypes.RefreshRequest // an exchange has the same field for the audience
	testutil.Must(f.t, json.NewDecoder(r.Body).Decode(&req))
	grant, password, isUser := r.BasicAuth()
	switch {
	case f.outage:
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	case isUser && password != "secret":
		w.WriteHeader(http.StatusUnauthorized)
		return
	case strings.HasSuffix(r.URL.Path, "/token/refresh"):
		grant, req.Audience = req.RefreshToken, strings.Fields(req.RefreshToken)[1]
	case !isUser:
		grant = "provider"
	}
	f.issued++
	f.grants = append(f.grants, grant)
	token := fmt.Sprint(strings.Split(r.URL.Path, "/")[3], " ", req.Audience, " ", f.issued)
	testutil.Must(f.t, json.NewEncoder(w).Encode(apitypes.Token{Token: token, RefreshToken: token}))
}

func (f *fixture) verify(_ context.Context, tenant, token string) (*auth.Identity, error) {
	if !strings.HasPrefix(token, tenant+" "+auth.AudienceControlPlane) {
		return nil, &auth.CredentialError{Reason: auth.ReasonAudience}
	}
	id := &auth.Identity{Tenant: tenant, Principal: "user:ann", Expires: f.now().Add(testTokenLifetime)}
	id.Session = revocable{id, &f.revoked}
	return id, nil
}

// revocable implements auth.Session.
type revocable struct {
	identity *auth.Identity
	revoked  *atomic.Bool
}

func (r revocable) Current() (*auth.Identity, error) {
	if r.revoked.Load() {
		return nil, auth.ErrRevoked
	}
	return r.identity, nil
}

// browser keeps the cookies of one user. It follows no redirects.
type browser struct {
	*fixture
	origin  string
	cookies map[string]*http.Cookie
}

const sessionCookieName = "felix_session_8443"

func (f *fixture) newBrowser() *browser {
	return &browser{f, "http://127.0.0.1:8443", map[string]*http.Cookie{}}
}

// newRequest builds a request for a path below Root. form holds pairs of names and values.
func (b *browser) newRequest(method, path string, form ...string) *http.Request {
	values := url.Values{}
	for i := 0; i < len(form); i += 2 {
		values.Set(form[i], form[i+1])
	}
	req := httptest.NewRequestWithContext(b.t.Context(), method, b.origin+Root+path, strings.NewReader(values.Encode()))
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, c := range b.cookies {
		req.AddCookie(c)
	}
	return req
}

func (b *browser) send(req *http.Request) testResponse {
	w := httptest.NewRecorder()
	b.console.ServeHTTP(w, req)
	for _, line := range w.Header().Values("Set-Cookie") {
		c, err := http.ParseSetCookie(line)
		testutil.Must(b.t, err)
		if b.cookies[c.Name] = c; c.MaxAge < 0 {
			delete(b.cookies, c.Name)
		}
	}
	return testResponse{b.t, w}
}

func (b *browser) get(path string) testResponse { return b.send(b.newRequest(http.MethodGet, path)) }

func (b *browser) post(path string, form ...string) testResponse {
	return b.send(b.newRequest(http.MethodPost, path, form...))
}

// signIn submits ann's password, with further fields.
func (b *browser) signIn(form ...string) testResponse {
	return b.post("/signin", append([]string{"user", "ann", "password", "secret"}, form...)...)
}

// session returns the session of the browser's cookie.
func (b *browser) session() *session {
	return b.console.sessions.find(b.cookies[sessionCookieName].Value)
}

// wantSignedIn checks the name and tenant on a page that requires a session but no front end.
func (b *browser) wantSignedIn(name, tenant string) {
	b.t.Helper()
	b.get("/unknown").want(http.StatusNotFound, "<strong>"+name+"</strong>", "tenant "+tenant+" ")
}

func (b *browser) wantSignedOut() {
	b.t.Helper()
	b.get("/unknown").wantRedirect("/console/signin?next=%2Fconsole%2Funknown")
}

type testResponse struct {
	t *testing.T
	*httptest.ResponseRecorder
}

// want checks the status, and that the body contains each text.
func (r testResponse) want(status int, texts ...string) {
	r.t.Helper()
	if r.Code != status {
		r.t.Errorf("got status %d, want %d: %s", r.Code, status, r.Body)
	}
	for _, text := range texts {
		if !strings.Contains(r.Body.String(), text) {
			r.t.Errorf("the page lacks %q: %s", text, r.Body)
		}
	}
}

func (r testResponse) wantRedirect(target string) {
	r.t.Helper()
	if got := r.Header().Get("Location"); r.Code != http.StatusSeeOther || got != target {
		r.t.Errorf("got status %d and location %q, want a redirect to %q", r.Code, got, target)
	}
}
