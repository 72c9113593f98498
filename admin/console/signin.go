package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/connlimit"
)

// Developer configures sign-in with the tokens of development mode.
type Developer struct {
	Tenant string
	// Tokens returns the current development tokens.
	Tokens func() (api, broker string, err error)
	// PublishLink stores the path and query of the next single-use link where only the developer can read them.
	PublishLink func(path string) error
	// LinkFile is where PublishLink stores the link.
	LinkFile string
	// LinkInLog reports that PublishLink also writes the link to the log of a container.
	LinkInLog bool
}

// linkIssuer holds the code of the single-use sign-in link.
type linkIssuer struct {
	publish func(path string) error

	mu   sync.Mutex
	code string
}

func (l *linkIssuer) renewLocked() error {
	l.code = rand.Text()
	return l.publish(Root + "/signin/link?code=" + l.code)
}

// redeem accepts the current code and replaces it.
func (l *linkIssuer) redeem(code string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	// Outside development mode there is no code, and an empty one must not match.
	if l.code == "" || subtle.ConstantTimeCompare([]byte(code), []byte(l.code)) != 1 {
		return &problem{http.StatusUnauthorized, "This sign-in link has already been used or is not valid."}
	}
	return l.renewLocked()
}

func (c *Console) addSignInRoutes(mux *http.ServeMux) {
	handle := func(pattern string, signIn func(*request) error) {
		method, path, _ := strings.Cut(pattern, " ")
		mux.HandleFunc(method+" "+Root+path, func(w http.ResponseWriter, hr *http.Request) {
			hr.Body = http.MaxBytesReader(w, hr.Body, smallFormBytes)
			r := &request{console: c, writer: w, http: hr, ctx: hr.Context(), screen: &screen{template: "signin"}}
			if err := signIn(r); err != nil {
				c.metrics.rejected.WithLabelValues(rejectSignIn).Inc()
				r.renderSignIn(err)
			}
		})
	}
	handle("GET /signin", func(r *request) error { r.renderSignIn(interruptions[r.value("ended")]); return nil })
	handle("POST /signin", signInWithPassword)
	handle("GET /signin/link", signInWithLink)
	handle("POST /signout", signOut)
	if c.opts.OIDC.Issuer != "" {
		handle("GET /signin/oidc", startOIDC)
		handle("GET "+callbackPath, finishOIDC)
	}
}

type signInPage struct {
	Tenant, User, Next string
	Error              string
	Provider           string // host of the identity provider, if there is one
	LinkFile           string
	LinkInLog          bool
}

func (r *request) renderSignIn(err error) {
	opts := &r.console.opts
	p := signInPage{
		Tenant: cmp.Or(r.value("tenant"), opts.DefaultTenant), User: r.value("user"), Next: r.nextPage(),
		Error: messageOf(err),
	}
	if r.value("next") != "" {
		r.setCookie(nextCookie, url.QueryEscape(p.Next), nextCookieSeconds)
	}
	if issuer, err := url.Parse(opts.OIDC.Issuer); err == nil {
		p.Provider = issuer.Host
	}
	if opts.Developer != nil {
		p.LinkFile, p.LinkInLog = opts.Developer.LinkFile, opts.Developer.LinkInLog
	}
	r.render(statusOf(err), &view{request: r, Data: p})
}

const (
	// nextCookie holds the page to return to, for a development link and for the retry of a provider's sign-in.
	nextCookie        = "felix_next"
	nextCookieSeconds = 3600
)

// nextPage returns the page to show after the sign-in.
func (r *request) nextPage() string {
	next := r.value("next")
	if cookie, err := r.http.Cookie(r.cookieName(nextCookie)); err == nil && next == "" {
		next, _ = url.QueryUnescape(cookie.Value) // localPath replaces a malformed one
	}
	return localPath(next)
}

// localPath returns next if it is a page of the console, and otherwise the overview. It prevents an open redirect.
// It rejects a fragment, because http.Redirect would resolve the dot segments in it.
func localPath(next string) string {
	u, err := url.Parse(next)
	if err != nil || !strings.HasPrefix(next, Root+"/") || strings.Contains(next, "#") || strings.Contains(u.Path, `\`) ||
		strings.Contains(u.Path, "/../") {
		return Root + "/"
	}
	return next
}

func signInWithPassword(r *request) error {
	tenant, user := cmp.Or(r.value("tenant"), r.console.opts.DefaultTenant), r.value("user")
	basic := "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+r.raw("password")))
	api := r.apiClient(basic)
	return r.startSession(tenant, user, r.value("next"), func(ctx context.Context) (tokens, error) {
		control, err := api.exchange(ctx, tenant, auth.AudienceControlPlane)
		if err != nil {
			return tokens{}, err
		}
		broker, err := api.exchange(ctx, tenant, auth.AudienceBroker)
		return tokens{control.Token, broker.Token}, err
	})
}

func (a apiClient) exchange(ctx context.Context, tenant, audience string) (t apitypes.Token, err error) {
	err = a.call(ctx, http.MethodPost, apiPath("tenants", tenant, "token", "exchange"),
		apitypes.TokenRequest{Audience: &audience}, &t)
	return t, err
}

func signInWithLink(r *request) error {
	if err := r.console.links.redeem(r.value("code")); err != nil {
		if s := r.findSession(); s != nil && s.ctx.Err() == nil { // the user opened the link a second time
			r.redirect(Root + "/")
			return nil
		}
		return err
	}
	dev := r.console.opts.Developer
	return r.startSession(dev.Tenant, "developer", r.nextPage(), func(context.Context) (t tokens, err error) {
		t.api, t.broker, err = dev.Tokens()
		return t, err
	})
}

// startSession obtains the first tokens from source, sets the session cookie and redirects to next.
func (r *request) startSession(tenant, name, next string, source tokenSource) error {
	opts := &r.console.opts
	s := &session{tenant: tenant, name: name, opts: opts, source: source, started: opts.Now(), lastUsed: opts.Now()}
	s.ctx, s.end = context.WithCancel(context.Background())
	var id string
	err := s.renew()
	if err == nil {
		s.principal = s.identity.Principal
		id, err = r.console.sessions.add(s)
	}
	if err != nil {
		s.end()
		return err
	}
	if previous := r.findSession(); previous != nil {
		previous.end()
	}
	r.setCookie(sessionCookie, id, int(sessionLifetime.Seconds()))
	if _, err := r.http.Cookie(r.cookieName(nextCookie)); err == nil {
		r.setCookie(nextCookie, "", -1)
	}
	r.redirect(localPath(next))
	return nil
}

func signOut(r *request) error {
	if s := r.findSession(); s != nil {
		s.end()
	}
	r.setCookie(sessionCookie, "", -1)
	r.redirect(Root + "/signin")
	return nil
}

const sessionCookie = "felix_session"

// cookieName adds the port to name, because browsers share cookies between the nodes on one host.
func (r *request) cookieName(name string) string {
	return name + "_" + (&url.URL{Host: r.http.Host}).Port()
}

func (r *request) setCookie(name, value string, maxAgeSeconds int) {
	http.SetCookie(r.writer, &http.Cookie{ //nolint:gosec // Secure requires HTTPS, which is optional on loopback
		Name: r.cookieName(name), Value: value, Path: Root, MaxAge: maxAgeSeconds, HttpOnly: true,
		SameSite: http.SameSiteLaxMode, Secure: strings.HasPrefix(r.console.origin(r.http), "https:"),
	})
}

func (r *request) findSession() *session {
	cookie, err := r.http.Cookie(r.cookieName(sessionCookie))
	if err != nil {
		return nil
	}
	return r.console.sessions.find(cookie.Value)
}

// authenticate sets the request's session, tokens and identity.
func (r *request) authenticate() (err error) {
	s := r.findSession()
	if s == nil {
		return errSessionEnded
	}
	if r.tokens, err = s.validTokens(); err == nil {
		r.identity, err = s.current()
	}
	if err == nil {
		r.identity = r.identity.From(r.address())
		if connlimit.MarkAuthenticated(r.http.Context(), r.identity.Owner()) != nil {
			r.writer.Header().Set("Connection", "close")
			err = unavailable("You or your tenant have too many connections to this node. Close some and try again.")
		}
	}
	if !errors.Is(err, errSessionEnded) {
		r.session = s
	}
	return err
}

// interruptions explains what the end of a session has prevented, by the sign-in page's parameter "ended". The status
// keeps a browser from saving that page in place of a download.
var interruptions = map[string]error{
	"form": &problem{
		http.StatusUnauthorized, "Your session has ended, so the form was not applied. Sign in and fill it in again.",
	},
	"action": &problem{
		http.StatusUnauthorized, "Your session ended during the action. Sign in and check whether it took effect.",
	},
	"link": &problem{http.StatusUnauthorized, "Your session has ended, so the link did not work. Sign in and try again."},
}

// redirectToSignIn sends the browser to the sign-in page, which then returns to this one.
func (r *request) redirectToSignIn() {
	query := url.Values{"next": {r.http.URL.RequestURI()}}
	isForm := r.http.Method == http.MethodPost
	switch referrer, err := url.Parse(r.http.Referer()); {
	case isForm && r.isBackground(): // the user is typing, and leaving the page would lose the text
		html, _ := execute("signin", "session-ended", nil) // the template has no data
		r.writeHTML(http.StatusOK, html)
		return
	case isForm && r.session == nil:
		query.Set("ended", "form")
	case isForm:
		query.Set("ended", "action")
	case r.screen.serve != nil && err == nil && referrer.Host == r.http.Host:
		// A download is not a page, so return to the page that has its link.
		query.Set("ended", "link")
		query.Set("next", referrer.RequestURI())
	}
	target := Root + "/signin?" + query.Encode()
	if r.isBackground() {
		r.writer.Header().Set("HX-Redirect", target)
		r.writer.WriteHeader(http.StatusUnauthorized)
		return
	}
	r.redirect(target)
}
