package access

import (
	"encoding/json/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

const (
	mayPublish  = "stream.publish stream:t/default/orders"
	denyPublish = "deny kafka.write kafka-topic:t/orders"
)

var scheduledTopic = &metadata.Topic{Tenant: "t", Namespace: "default", Name: "orders"}

func newAuthorFixture(t *testing.T, version metadata.MetadataVersion) *fixture {
	f := newEmptyFixture(t)
	f.setMetadataVersion(version)
	f.setPassword("shop", "secret", clientFactors)
	f.addRules("user:shop", mayPublish)
	return f
}

func (f *fixture) setMetadataVersion(version metadata.MetadataVersion) {
	b := metadata.NewBuilder(f.image)
	b.SetMetadataVersion(version)
	f.image = b.Build(f.image.Version() + 1)
	f.latest = f.image
}

func (f *fixture) authorFrom(id *auth.Identity) string {
	return ScheduleAuthor(f.image, id.From(office), scheduledTopic.Namespace, scheduledTopic.Name)
}

// passwordAuthor returns the user "shop" as it authenticates with its secret.
func (f *fixture) passwordAuthor() string {
	id, err := f.identifyUser(Attempt{Tenant: "t", User: "shop"}, f.image.User("t", "shop").Credentials[0].ID)
	f.check(err)
	return f.authorFrom(id)
}

// expectAuthor checks the cause of a pause, which is empty if the author may write.
func (f *fixture) expectAuthor(author, cause string) {
	f.t.Helper()
	err := f.CheckScheduleAuthor(f.image, scheduledTopic, author)
	if (err == nil) != (cause == "") || err != nil && !strings.Contains(errcode.ClientMessage(err), cause) {
		f.t.Errorf("%s: got %v, want %q", author, err, cause)
	}
}

func (f *fixture) recreateShop() {
	f.apply(metadata.DeleteUser{Tenant: "t", Name: "shop"})
	f.setPassword("shop", "secret", clientFactors)
	f.addRules("user:shop", mayPublish)
}

func TestNewUserDoesNotInheritTheSchedulesOfItsName(t *testing.T) {
	for _, version := range []metadata.MetadataVersion{metadata.MetadataV3, metadata.MetadataV4} {
		f := newAuthorFixture(t, version)
		f.addRules(auth.AllUsers, "kafka.write kafka-topic:t/orders")
		password, certificate := f.passwordAuthor(), f.authorFrom(f.identify("user:shop"))
		if isShort := password == "user 192.0.2.1 user:shop"; isShort != (version == metadata.MetadataV3) ||
			isShort != (f.image.User("t", "shop").Incarnation == "") {
			t.Errorf("version %d stores %s and %+v", version, password, f.image.User("t", "shop"))
		}
		f.setMetadataVersion(metadata.MetadataV4)
		f.setPassword("shop", "changed", clientFactors)
		f.expectAuthor(password, "")
		f.apply(metadata.DeleteUser{Tenant: "t", Name: "shop"})
		f.expectAuthor(certificate, "was deleted")
		f.setPassword("shop", "secret", clientFactors)
		f.expectAuthor(password, "was deleted")
		f.expectAuthor(f.passwordAuthor(), "")
	}
}

func TestAuthorThatANodeDoesNotKnowYetIsPausedOnlyUntilThen(t *testing.T) {
	f := newAuthorFixture(t, metadata.MetadataV4)
	var author string
	f.elsewhere(func() {
		f.recreateShop()
		f.revoke("user:shop", time.Now())
		author = f.passwordAuthor()
	})
	f.expectAuthor(author, "was deleted")
	f.check(f.Sync(t.Context()))
	f.expectAuthor(author, "")
}

func TestRemovingTheLastSecretPausesOnlyTheSchedulesThatWereSetWithOne(t *testing.T) {
	f := newAuthorFixture(t, metadata.MetadataV4)
	password, certificate := f.passwordAuthor(), f.authorFrom(f.identify("user:shop"))
	f.apply(metadata.AlterCredentials{Tenant: "t", Name: "shop", Delete: []metadata.Mechanism{metadata.ScramSHA256}})
	f.expectAuthor(password, "no longer has a secret")
	f.expectAuthor(certificate, "")
}

func TestAuthorFromTheContainersVariablesEndsWithThem(t *testing.T) {
	f := newAuthorFixture(t, metadata.MetadataV4)
	f.UseKafkaRules(KafkaRules{Tenant: "t", Passwords: map[string]string{"app": "secret"}})
	f.addRules("user:app", mayPublish)
	id, err := f.VerifyPassword(t.Context(), Attempt{Tenant: "t", User: "app"}, "secret")
	f.check(err)
	author := f.authorFrom(id)
	f.expectAuthor(author, "")
	f.UseKafkaRules(KafkaRules{Tenant: "t"})
	f.expectAuthor(author, "no longer has a secret")
}

func TestAuthorWithACertificateNeedsItsRulesAtItsAddress(t *testing.T) {
	f := newAuthorFixture(t, metadata.MetadataV4)
	f.addRules("user:device", mayPublish)
	author := f.authorFrom(f.identify("user:device"))
	elsewhere := ScheduleAuthor(f.image, f.identify("user:device").From(home), "default", "orders")
	f.expectAuthor(author, "")
	rule, err := auth.ParseRule("deny kafka.write", "kafka-topic:t/orders")
	f.check(err)
	rule.Host = office.String()
	f.addRules("user:device", rule.ActionText()+" "+rule.Object.String())
	f.expectAuthor(author, "may no longer write to orders")
	f.expectAuthor(elsewhere, "")
	f.revoke("user:device", time.Now())
	f.expectAuthor(elsewhere, "was revoked")
}

func TestAuthorInTheShortFormIgnoresRevocations(t *testing.T) {
	f := newAuthorFixture(t, metadata.MetadataV3)
	f.revoke("user:shop", time.Now().Add(-time.Hour))
	f.expectAuthor(f.passwordAuthor(), "")
}

func TestShortFormIsStoredOnlyIfTheAuthorsOwnRulesAllowTheWrite(t *testing.T) {
	f := newAuthorFixture(t, metadata.MetadataV3)
	for principal, want := range map[string]string{"p:job": "", "user:shop": "user 192.0.2.1 user:shop"} {
		id := f.tokenSession(auth.Claims{
			Principal: principal, Permissions: f.permissions("stream.publish:stream:t/default/orders"),
		})
		if got := f.authorFrom(id); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAuthorWhoseTokenListsThePermissionPausesAtADenialOrRevocation(t *testing.T) {
	f := newAuthorFixture(t, metadata.MetadataV4)
	f.revoke("p:job", time.Now().Add(-time.Hour))
	id := f.tokenSession(auth.Claims{
		Principal: "p:job", Permissions: f.permissions("stream.publish:stream:t/default/orders"),
	})
	author := f.authorFrom(id)
	f.expectAuthor(author, "")
	f.addRules("p:job", denyPublish)
	f.expectAuthor(author, "may no longer write")
	f.revoke("p:job", id.Issued)
	f.expectAuthor(author, "was revoked")
	f.expectAuthor(f.authorFrom(id), "was revoked") // by a request that was authorized just before
}

func TestNoRuleAppliesToAnAnonymousAuthor(t *testing.T) {
	f := newAuthorFixture(t, metadata.MetadataV4)
	client, err := f.authenticator().anonymous("t", "t")
	f.check(err)
	f.addRules(auth.AllUsers, denyPublish)
	f.expectAuthor(f.authorFrom(client.Source), "")
}

func TestUnreadableAuthorPausesItsSchedule(t *testing.T) {
	f := newAuthorFixture(t, metadata.MetadataV4)
	f.expectAuthor(`{"exempt":true`, "cannot be read")
	f.expectAuthor(f.authorFrom(f.identify("user:\xff")), "cannot be read")
}

var pinnedAuthor = author{
	Principal: "user:ann", Address: netip.MustParseAddr("192.0.2.1"), IsUser: true, Incarnation: "incarnation",
	HasSecret: true, ByToken: true, Exempt: true,
	Origin: &auth.Origin{
		Issuer: "issuer", Groups: []string{"a", "b"}, GroupsClaim: auth.ClaimPresent, Alias: "alias", Operator: true,
		RevokedAt: 1, IssuerRevokedAt: 2, AliasRevokedAt: 3,
	},
}

func TestFormatOfAnAuthor(t *testing.T) {
	text, err := json.Marshal(pinnedAuthor)
	testutil.Must(t, err)
	var got author
	err = json.Unmarshal(testutil.Fixture(t, "author", text), &got)
	testutil.ExpectDecoded(t, pinnedAuthor, got, err)
}

func FuzzCheckScheduleAuthor(f *testing.F) {
	f.Add("user 192.0.2.1 user:shop")
	f.Add(`{"principal":"user:ann","user":true,"origin":{"idp":"issuer","groups":["a"],"alias":"alias"}}`)
	f.Add(`{"principal":"a","origin":{"login_id":"b"}}`)
	f.Fuzz(func(t *testing.T, text string) {
		fixture := newEmptyFixture(t)
		// Without rules, only an author that needs none may write.
		err := fixture.CheckScheduleAuthor(fixture.image, scheduledTopic, text)
		if err == nil && !strings.HasPrefix(text, "{") {
			t.Errorf("%q may write", text)
		}
	})
}
