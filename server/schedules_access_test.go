package server

import (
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

	// The groups of a provider are known only while their member is signed in.
	f.policy("POST", publish, staff)
	token := f.login(apitypes.TokenRequest{Audience: new(auth.AudienceBroker)}).token
	set(testhttp.Client{T: t, Addr: f.Addrs().HTTP, Headers: []string{"Authorization: Bearer " + token}}, "group")
	expectPaused("with a group's permission", "group", false)
}

func TestDeletingAUserNeitherPausesNorResumesItsSchedules(t *testing.T) {
	f := newAccessFixture(t)
	const publish, path = "stream.publish stream:default/default/public", " /topics/public/schedules/"
	as := func(user string) testhttp.Client {
		return testhttp.Client{T: t, Addr: user + ":" + userSecret + "@" + f.Addrs().HTTP}
	}
	expectPaused := func(user string, want bool) {
		t.Helper()
		if got := as("app").Expect(200, "", "GET"+path+user, "").Body; strings.Contains(got, "paused") != want {
			t.Errorf("got %s, want it paused: %t", got, want)
		}
	}
	for _, user := range []string{"leaver", "revoked", "other"} {
		f.addUser("default", user)
		f.policy("POST", publish, "user:"+user)
		as(user).Expect(200, "", "PUT"+path+user, `{"cron":"@yearly"}`)
	}
	f.policy("DELETE", publish, "user:revoked")
	f.admin("DELETE /users/revoked", nil)
	expectPaused("revoked", true)
	f.admin("DELETE /users/leaver", nil)
	expectPaused("leaver", false)
	expectPaused("revoked", true)
	f.policy("DELETE", publish, "user:other")
	expectPaused("other", true)
}
