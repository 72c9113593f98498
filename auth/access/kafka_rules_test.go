package access

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// newContainer returns a fixture with the rules of a development container for "t", and a tenant "other" without them.
// The variables define the user "app", and make "root" a super user.
func newContainer(t *testing.T, authorizer Authorizer) *fixture {
	f := newEmptyFixture(t)
	f.apply(metadata.CreateTenant{Name: "other"})
	f.UseKafkaRules(KafkaRules{
		Tenant: "t", Passwords: map[string]string{"app": "configured"}, SuperUsers: []string{"root"}, Authorizer: authorizer,
	})
	return f
}

func TestConfiguredUserReplacesAStoredOneOnlyInItsTenant(t *testing.T) {
	f := newContainer(t, DenyByDefault)
	f.setPassword("app", "stored", clientFactors)
	f.setPassword("shop", "stored", clientFactors)
	for _, tt := range []struct{ user, password, want string }{
		{"app", "configured", "t/user:app"},
		{"app", "stored", badCredentials},
		{"other/app", "configured", badCredentials},
		{"shop", "stored", "t/user:shop"},
	} {
		c, err := f.authenticator().VerifyPlain(t.Context(), office, tt.user, tt.password)
		expectOutcome(t, tt.user+" with "+tt.password, c.Source, err, tt.want)
	}
}

func TestConfiguredPasswordIsHashedWithTheAnnouncedFactors(t *testing.T) {
	for name, change := range map[string]func(*scram.KeyFactors){
		"salt":       func(k *scram.KeyFactors) { k.Salt = "other" },
		"iterations": func(k *scram.KeyFactors) { k.Iters++ },
	} {
		f := newContainer(t, DenyByDefault)
		v := f.authenticator()
		authenticate := func(when string) {
			proves := f.provesPassword("configured", v.KeyFactors("app", metadata.ScramSHA256))
			c, err := v.VerifyProof(t.Context(), office, "app", metadata.ScramSHA256, proves)
			expectOutcome(t, when+" a change of the "+name, c.Source, err, "t/user:app")
		}
		factors := v.KeyFactors("app", metadata.ScramSHA256)
		change(&factors)
		f.setPassword("app", "left by an earlier run", factors)
		authenticate("before")
		f.recreateTenant()
		authenticate("after")
	}
}

func TestTokensOfAConfiguredUserEndWithTheProcess(t *testing.T) {
	f := newContainer(t, DenyByDefault)
	id, err := f.VerifyPassword(t.Context(), Attempt{Tenant: "t", User: "app"}, "configured")
	f.check(err)
	token, rules := f.tokenSession(auth.Claims{Principal: id.Principal, Origin: id.Origin}).Token, f.kafka
	f.Authority = New(f, time.Now)
	f.UseKafkaRules(rules)
	id, err = f.authenticator().Tokens.Verify(t.Context(), "t", token)
	expectOutcome(t, "after a restart", id, err, rejected+"revoked")
}

func TestConfiguredUsersAreListedOnceAndInOrder(t *testing.T) {
	f := newContainer(t, DenyByDefault)
	for _, tenant := range []string{"t", "other"} {
		for _, name := range []string{"admin", "shop"} {
			f.apply(metadata.CreateUser{User: metadata.User{Tenant: tenant, Name: name}})
		}
	}
	f.apply(metadata.CreateUser{User: metadata.User{Tenant: "t", Name: "app"}})
	for _, tt := range []struct{ tenant, after, want string }{
		{"t", "", "admin app shop"},
		{"t", "admin", "app shop"},
		{"t", "app", "shop"},
		{"other", "", "admin shop"},
	} {
		var got []string
		for u := range f.UsersAfter(f.image, tt.tenant, tt.after) {
			got = append(got, u.Name)
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestOnlySettingTheConfiguredPasswordRepeatsIt(t *testing.T) {
	f := newContainer(t, DenyByDefault)
	same, err := hashSecret(metadata.ScramSHA512, clientFactors, "configured", time.Now())
	f.check(err)
	different, err := hashSecret(metadata.ScramSHA256, clientFactors, "different", time.Now())
	f.check(err)
	type change = metadata.AlterCredentials
	set := []metadata.Credential{same}
	for _, tt := range []struct {
		name   string
		change change
		want   bool
	}{
		{"same password", change{Tenant: "t", Name: "app", Set: set}, true},
		{"also another password", change{Tenant: "t", Name: "app", Set: []metadata.Credential{same, different}}, false},
		{"also a deletion", change{Tenant: "t", Name: "app", Set: set, Delete: metadata.Mechanisms[:1]}, false},
		{"another user", change{Tenant: "t", Name: "shop", Set: set}, false},
		{"another tenant", change{Tenant: "other", Name: "app", Set: set}, false},
	} {
		if got := f.RepeatsPassword(&tt.change); got != tt.want {
			t.Errorf("%s: got %t", tt.name, got)
		}
	}
}

func TestAuthorizerOfTheContainerDecidesWhoMayRead(t *testing.T) {
	const everything = "free own foreign denied"
	for _, tt := range []struct {
		authorizer Authorizer
		principal  string
		want       string // the topics that it may read
		manages    bool
	}{
		{DenyByDefault, "user:shop", "own", false},
		{DenyByDefault, "user:root", everything, true},
		{DenyByDefault, "root", "", false},
		{DenyByDefault, auth.DeveloperPrincipal, everything, true},
		{AllowEveryone, "user:shop", "free own", false},
		{AllowEveryone, "user:root", everything, true},
		{NoAuthorizer, "user:shop", everything, true},
		{NoAuthorizer, subjectPrincipal, "", false},
	} {
		t.Run(fmt.Sprint(tt.authorizer, " ", tt.principal), func(t *testing.T) {
			f := newContainer(t, tt.authorizer)
			f.addRules("user:shop", "kafka.read kafka-topic:t/own")
			f.addRules("user:other", "kafka.write kafka-topic:t/foreign")
			f.addRules("user:root", "deny kafka.read kafka-topic:t/denied")
			f.addRules(auth.AllUsers, "deny kafka.read kafka-topic:t/denied")
			id := f.identify(tt.principal)
			for topic := range strings.FieldsSeq(everything) {
				want := slices.Contains(strings.Fields(tt.want), topic)
				f.expectAllowed(id, "kafka.read:kafka-topic:t/"+topic, want)
			}
			note := f.NoteFor(f.image, "t", tt.principal, auth.Origin{})
			if (note == auth.OnlyACLsNote) != (tt.authorizer == AllowEveryone) {
				t.Errorf("got the note %q", note)
			}
			f.expectAllowed(id, "tenant.manage:tenant:t", tt.manages)
			f.expectAllowed(id, "node.manage:cluster:*", tt.manages)

			namesake, err := f.Identify("other", tt.principal, auth.Origin{})
			f.check(err)
			f.expectAllowed(namesake, "kafka.read:kafka-topic:other/free", false)
			f.expectAllowed(namesake, "kafka.read:kafka-group:other/free", false)
		})
	}
}

func TestThereIsNoSuperUserOutsideTheContainer(t *testing.T) {
	f := newEmptyFixture(t)
	f.expectAllowed(f.identify(auth.DeveloperPrincipal), mayReadA, false)
}

func TestAnonymousClientOfTheContainerIsBoundByACLs(t *testing.T) {
	f := newContainer(t, DenyByDefault)
	f.addRules("user:ANONYMOUS", readA)
	a := NewHTTPAuthenticator(f.authenticator(), HTTPListener{AnonymousTenant: "t"})
	id, _, err := a.Authenticate(newRequest(t, ""), office)
	expectOutcome(t, "anonymous", id, err, "t/user:ANONYMOUS")
	f.expectAllowed(id, mayReadA, true)
	f.expectAllowed(id, mayReadB, false)
}

func TestContainerRejectsChangesThatWouldHaveNoEffect(t *testing.T) {
	const ok, invalid, disabled = errcode.OK, errcode.InvalidRequest, errcode.SecurityDisabled
	acl, grant := policy("user:shop", readA), policy("user:shop", manageTenant)
	foreign := metadata.Policy{Tenant: "other", Subject: "user:shop", Action: "tenant.manage", Object: "tenant:other"}
	both := []metadata.Policy{acl, grant}
	shop, app := metadata.User{Tenant: "t", Name: "shop"}, metadata.User{Tenant: "t", Name: "app"}
	type kinds = [3]errcode.Kind // by Authorizer
	for _, tt := range []struct {
		name string
		cmd  metadata.Command
		want kinds
	}{
		{"ACL", metadata.PutPolicy{Policy: acl}, kinds{ok, ok, disabled}},
		{"grant", metadata.PutPolicy{Policy: grant}, kinds{ok, invalid, disabled}},
		{"grant in another tenant", metadata.PutPolicy{Policy: foreign}, kinds{ok, ok, ok}},
		{"user", metadata.CreateUser{User: shop}, kinds{ok, ok, ok}},
		{"user with an ACL", metadata.CreateUser{User: shop, Policies: []metadata.Policy{acl}}, kinds{ok, ok, disabled}},
		{"user with a grant", metadata.CreateUser{User: shop, Policies: both}, kinds{ok, invalid, disabled}},
		{"user with a role", metadata.CreateUser{User: shop, Roles: []string{"role:ops"}}, kinds{ok, invalid, disabled}},
		{"configured user", metadata.CreateUser{User: app}, kinds{invalid, invalid, invalid}},
		{"its password", metadata.AlterCredentials{Tenant: "t", Name: "app"}, kinds{invalid, invalid, invalid}},
		{"its deletion", metadata.DeleteUser{Tenant: "t", Name: "app"}, kinds{invalid, invalid, invalid}},
		{"deletion of its namesake", metadata.DeleteUser{Tenant: "other", Name: "app"}, kinds{ok, ok, ok}},
	} {
		for _, authorizer := range []Authorizer{DenyByDefault, AllowEveryone, NoAuthorizer} {
			if err := newContainer(t, authorizer).CheckChange(tt.cmd); errcode.Of(err) != tt.want[authorizer] {
				t.Errorf("%s with authorizer %d: got %v, want %v", tt.name, authorizer, err, tt.want[authorizer])
			}
		}
	}
}
