package api

import (
	"errors"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/metadata"
)

const clientGrant = "grant_type=client_credentials"

func (r *fixture) postForm(basic password, form string) testResponse {
	r.t.Helper()
	req := newRequest("POST", acmeExchange, "", form)
	req.Header.Set("Content-Type", formType+"; charset=UTF-8")
	if basic.user != "" {
		req.SetBasicAuth(basic.user, basic.secret)
	}
	return r.send(req)
}

func (r *fixture) setSecret(user, secret string) {
	r.t.Helper()
	list, err := access.NewCredentials(r.c.Image(), acme, user, secret, r.now)
	if err != nil {
		r.t.Fatal(err)
	}
	r.propose(metadata.CreateUser{User: metadata.User{Tenant: acme, Name: user, Credentials: list}, Replace: true})
}

func TestClientCredentialsGrant(t *testing.T) {
	r := newFixture(t)
	r.createUser("app")
	app := password{"app", "a+b%41:c"}
	encoded := password{"app", url.QueryEscape(app.secret)}
	r.setSecret(app.user, app.secret)
	r.setSecret("idle", "x")
	for _, c := range []struct {
		basic  password
		form   string
		status int
		want   string // the audience or the error
	}{
		{app, clientGrant, 200, auth.AudienceBroker},
		{encoded, clientGrant + "&scope=&client_id=app&unknown=1", 200, auth.AudienceBroker},
		{app, clientGrant + "&scope=felix-controlplane", 200, auth.AudienceControlPlane},
		{password{}, clientGrant + "&client_id=app&client_secret=" + encoded.secret, 200, auth.AudienceBroker},
		{password{}, clientGrant, 401, "invalid_client"},
		{password{"app", "wrong"}, clientGrant, 401, "invalid_client"},
		{password{"idle", "x"}, clientGrant, 400, "unauthorized_client"},
		{app, clientGrant + "&scope=kafka", 400, "invalid_scope"},
		{app, "grant_type=password", 400, "unsupported_grant_type"},
		{app, "scope=felix-broker", 400, "invalid_request"},
		{app, clientGrant + "&" + clientGrant, 400, "invalid_request"},
		{app, clientGrant + "&client_secret=x", 400, "invalid_request"},
		{app, clientGrant + "&x=%", 400, "invalid_request"},
		{app, clientGrant + strings.Repeat("&", maxPublicBodyBytes), 400, "invalid_request"},
	} {
		res := r.postForm(c.basic, c.form)
		got, _ := res.body["error"].(string)
		if token, ok := res.body["access_token"].(string); ok {
			claims, _ := auth.ParseUnverified(token)
			got = claims.Audience
		}
		challenged := strings.HasPrefix(res.header.Get("WWW-Authenticate"), "Basic ")
		if res.status != c.status || got != c.want || challenged != (c.status == 401) {
			t.Errorf("%v %.80s: got %s %v, want %d %s", c.basic, c.form, res, res.header, c.status, c.want)
		}
		if res.header.Get("Cache-Control") != "no-store" || res.header.Get("Pragma") != "no-cache" { // RFC 6749, section 5.1
			t.Errorf("%v %.80s: the headers %v allow caching", c.basic, c.form, res.header)
		}
	}
}

func TestClientSecretsCountAsGuesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		defer func() { _ = r.c.Close() }()
		start := time.Now()
		for _, guess := range []string{"a", "b", "c", "d"} {
			r.postForm(password{"app", "both+readings" + guess}, clientGrant)
			r.postForm(password{}, clientGrant+"&client_id=app&client_secret="+guess)
		}
		if delay := time.Since(start); delay != 2*time.Second {
			t.Errorf("12 guesses were delayed by %v, want a second for each after the tenth", delay)
		}
	})
}

// Each reading of a header costs a guess, so there is a second one only if decoding succeeds and changes something.
func TestBasicCredentialsAreReadWithAndWithoutDecoding(t *testing.T) {
	for _, want := range [][]password{
		{{"app", "plain"}},
		{{"app", "a%2Bb"}, {"app", "a+b"}},
		{{"my+app", "plain"}, {"my app", "plain"}},
		{{"my+app", "100%"}},
		{{"100%", "a+b"}},
	} {
		req := newRequest("POST", acmeExchange, "", "")
		req.SetBasicAuth(want[0].user, want[0].secret)
		if _, got, err := parseClientCredentials(req, clientGrant); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q and error %v, want %q", got, err, want)
		}
	}
}

func TestThrottledClientGetsNoSecondReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		defer func() { _ = r.c.Close() }()
		var wg sync.WaitGroup
		defer wg.Wait()
		for _, guess := range "abcdefghijklmno" { // ten fail at once, and five fill the next five seconds
			wg.Go(func() { r.exchange(acme, "my+app", string(guess), "") })
			synctest.Wait()
		}
		res := r.postForm(password{"my+app", "p"}, clientGrant)
		if res.status != 429 || res.field("error") != "temporarily_unavailable" || res.header.Get("Retry-After") != "5" {
			t.Errorf("got %s %v, want 429 temporarily_unavailable with Retry-After", res, res.header)
		}
	})
}

func TestClientCredentialsGrantDoesNotBlameTheClientForAServerError(t *testing.T) {
	for _, c := range []struct {
		failure error
		status  int
		code    string
	}{
		{controller.ErrUnknownOutcome, 503, "temporarily_unavailable"},
		{errors.New("unexpected"), 500, "server_error"},
	} {
		r := newFixture(t)
		secret := r.createUserOfBareTenant()
		r.store.Fail(c.failure)
		req := newRequest("POST", "/v1/tenants/bare/token/exchange", "", clientGrant+"&client_id=app&client_secret="+secret)
		req.Header.Set("Content-Type", formType)
		w := httptest.NewRecorder()
		if r.s.ServeHTTP(w, req); w.Code != c.status || !strings.Contains(w.Body.String(), `"error":"`+c.code+`"`) {
			t.Errorf("%v: got %d %s, want %d %s", c.failure, w.Code, w.Body, c.status, c.code)
		}
	}
}

// RFC 6749, section 5.2, limits a description to printable ASCII without quotes and backslashes.
func TestOAuthErrorDescriptionHasOnlyAllowedCharacters(t *testing.T) {
	r := newFixture(t)
	idle := password{`~zoë "z"`, "x"}
	r.setSecret(idle.user, idle.secret)
	if got, want := r.postForm(idle, clientGrant).field("error_description"), "user:~zo? ?z? has"; !strings.Contains(got, want) {
		t.Errorf("got %q, want it to contain %q", got, want)
	}
}

// curl -d sends this content type even without a body.
func TestEmptyFormIsAnOrdinaryExchange(t *testing.T) {
	r := newFixture(t)
	if res := r.postForm(password{"app", r.createUser("app")}, ""); res.status != 200 || res.field("felix_token") == "" {
		t.Errorf("got %s, want a felix_token", res)
	}
}

func FuzzClientCredentials(f *testing.F) {
	f.Add("Basic YSUyMDpiKw==", clientGrant+"&scope=felix-broker")
	f.Add("", clientGrant+"&client_id=a&client_secret=%ff")
	f.Fuzz(func(t *testing.T, authorization, form string) {
		req := newRequest("POST", acmeExchange, "", "")
		req.Header.Set("Authorization", authorization)
		audience, candidates, err := parseClientCredentials(req, form)
		if err == nil && (len(candidates) == 0 || len(candidates) > 2 || !strings.HasPrefix(audience, "felix-")) {
			t.Errorf("got audience %q and credentials %q", audience, candidates)
		}
	})
}
