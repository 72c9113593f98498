package api

import (
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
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
