package server

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testhttp"
)

func TestSchedulePausesWhileItsAuthorMayNotWrite(t *testing.T) {
	f := newAccessFixture(t)
	const publish, path = "stream.publish stream:default/default/public", " /topics/public/schedules/"
	as := func(user string) testhttp.Client {
		return testhttp.Client{T: t, Addr: user + ":" + userSecret + "@" + f.Addrs().HTTP}
	}
	set := func(c testhttp.Client, name string) { c.Expect(200, "", "PUT"+path+name, `{"cron":"@yearly"}`) }
	expectPaused := func(when, name string, want bool) {
		t.Helper()
		listed := as("app").Expect(200, "", "GET"+path+name, "").Body
		warned := len(f.services.queues.Schedules().Warnings()) > 0
		if paused := strings.Contains(listed, "may no longer write to public"); paused != want || warned != want {
			t.Errorf("%s: got %s, and a warning: %t", when, listed, warned)
		}
	}
	for _, user := range []string{"ann", "bob"} {
		f.addUser("default", user)
		f.policy("POST", publish, "user:"+user)
	}
	set(as("ann"), "a")
	expectPaused("at first", "a", false)
	f.policy("DELETE", publish, "user:ann")
	expectPaused("after the revocation", "a", true)
	set(as("bob"), "a")
	expectPaused("after another user has set it", "a", false)
	f.policy("POST", "deny kafka.write kafka-topic:default/public", "user:bob")
	expectPaused("after a denial", "a", true)
	f.policy("DELETE", "deny kafka.write kafka-topic:default/public", "user:bob")
	expectPaused("after the end of the denial", "a", false)
}

// scheduleAuthors has a client for each way to sign in. Each sets the schedule of its name.
var scheduleAuthors = map[string]func(*accessFixture) testhttp.Client{
	"password": func(*accessFixture) testhttp.Client { return testhttp.Client{Addr: "app:" + userSecret + "@"} },
	"token": func(f *accessFixture) testhttp.Client {
		return withBearer(f.exchange("app", apitypes.TokenRequest{Audience: new(auth.AudienceBroker)}).token)
	},
	"login": func(f *accessFixture) testhttp.Client {
		return withBearer(f.login(apitypes.TokenRequest{Audience: new(auth.AudienceBroker)}).token)
	},
	"provider": func(f *accessFixture) testhttp.Client { return withBearer(f.providerToken()) },
}

func (f *accessFixture) setSchedule(name string) {
	c := scheduleAuthors[name](f)
	c.T, c.Addr = f.t, c.Addr+f.Addrs().HTTP
	c.Expect(200, "", "PUT /topics/orders/schedules/"+name, `{"cron":"@yearly"}`)
}

func (f *accessFixture) expectPaused(want []string) {
	f.t.Helper()
	root := testhttp.Client{T: f.t, Addr: "root:" + userSecret + "@" + f.Addrs().HTTP}
	for name := range scheduleAuthors {
		got := root.Expect(200, "", "GET /topics/orders/schedules/"+name, "").Body
		if strings.Contains(got, `"problem":"paused`) != slices.Contains(want, name) {
			f.t.Errorf("got %s, want only %q paused", got, want)
		}
	}
}

func TestSchedulePausesWhenItsAuthorsAccessEnds(t *testing.T) {
	const denyWrite = "deny kafka.write kafka-topic:default/orders"
	app, ann := []string{"password", "token"}, []string{"login", "provider"}
	deleteApp := func(f *accessFixture) { f.admin("DELETE /users/app", nil) }
	for name, c := range map[string]struct {
		change func(*accessFixture)
		paused []string
	}{
		"nothing changes":                 {func(*accessFixture) {}, nil},
		"the user is deleted":             {deleteApp, app},
		"the user is revoked":             {func(f *accessFixture) { f.revoke(appUser) }, app},
		"the subject is revoked":          {func(f *accessFixture) { f.revoke(annSubject) }, ann},
		"its user name is revoked":        {func(f *accessFixture) { f.revoke(annUser) }, ann},
		"its user name is denied":         {func(f *accessFixture) { f.policy("POST", denyWrite, annUser) }, ann},
		"its group loses a role":          {func(f *accessFixture) { f.role("DELETE", staff) }, ann},
		"a group without rules is denied": {func(f *accessFixture) { f.policy("POST", denyWrite, interns) }, ann},
		"the user is created again": {func(f *accessFixture) {
			deleteApp(f)
			f.addUser("default", "app")
			f.role("POST", appUser)
		}, app},
		"the issuer is added again": {func(f *accessFixture) {
			f.admin("DELETE /idp-issuers/"+url.PathEscape(testIssuer), nil)
			f.trust("felix")
		}, ann},
		"the secret is rotated": {func(f *accessFixture) {
			f.admin("POST /users/app/secrets", nil)
			f.admin("DELETE /users/app/secrets/previous", nil)
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			f := newAccessFixture(t)
			for name := range scheduleAuthors {
				f.setSchedule(name)
			}
			c.change(f)
			f.expectPaused(c.paused)
			if warnings := f.services.queues.Schedules().Warnings(); len(warnings) > 0 != (c.paused != nil) {
				t.Errorf("got the warnings %q", warnings)
			}
		})
	}
}

func TestRevokedAuthorTakesItsScheduleOverBySettingItAgain(t *testing.T) {
	f := newAccessFixture(t)
	for name := range scheduleAuthors {
		f.setSchedule(name)
	}
	f.revoke(appUser)
	f.revoke(annSubject)
	f.setSchedule("password")
	f.setSchedule("login")
	f.expectPaused([]string{"token", "provider"})
}

func TestSchedulesOfAUserAreListedBeforeAndAfterItsDeletion(t *testing.T) {
	f := newAccessFixture(t)
	for name := range scheduleAuthors {
		f.setSchedule(name)
	}
	if r := f.call(withBearer(f.exchange("app", apitypes.TokenRequest{Audience: new(auth.AudienceControlPlane)}).token),
		"GET /users/app/schedules", nil); r.Status != http.StatusForbidden {
		t.Errorf("without tenant.manage: got %d %s", r.Status, r.Body)
	}
	expect := func() {
		t.Helper()
		const want = `{"count":2,"names":["orders/password","orders/token"],"unavailable_topics":0}`
		if got := f.call(withBearer(f.adminToken), "GET /users/app/schedules", nil).Body; strings.TrimSpace(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	expect()
	f.admin("DELETE /users/app", nil)
	expect()
}

func TestListOfAllSchedulesHasOnlyTheTopicsThatTheClientMayRead(t *testing.T) {
	f := newAccessFixture(t)
	root := testhttp.Client{T: t, Addr: "root:" + userSecret + "@" + f.Addrs().HTTP}
	for _, topic := range []string{"orders", "public"} {
		root.Expect(200, "", "PUT /topics/"+topic+"/schedules/s", `{"cron":"@yearly"}`)
	}
	f.addUser("default", "ann", "stream.subscribe:stream:default/default/public", "stream.publish:stream:default/default/orders")
	ann := testhttp.Client{T: t, Addr: "ann:" + userSecret + "@" + f.Addrs().HTTP}
	if got := ann.Expect(200, `"topic":"public"`, "GET /schedules", "").Body; strings.Contains(got, "orders") {
		t.Errorf("got %s", got)
	}
}
