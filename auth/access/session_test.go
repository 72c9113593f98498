package access

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// changeAdmin applies the named change to the administrator. Some changes need a secret.
func (f *fixture) changeAdmin(change, secret string) {
	list, err := NewCredentials(f.image, "t", "admin", secret, time.Now())
	f.check(err)
	f.apply(map[string]metadata.Command{
		"set":    metadata.AlterCredentials{Tenant: "t", Name: "admin", Set: list[1:], Create: true},
		"unset":  metadata.AlterCredentials{Tenant: "t", Name: "admin", Delete: metadata.Mechanisms[1:]},
		"rotate": metadata.AlterCredentials{Tenant: "t", Name: "admin", Add: list},
		"finish": metadata.AlterCredentials{Tenant: "t", Name: "admin", RetireOld: true},
		"cancel": metadata.AlterCredentials{Tenant: "t", Name: "admin", DiscardNew: true},
		"reset":  metadata.CreateUser{User: metadata.User{Tenant: "t", Name: "admin", Credentials: list}, Replace: true},
		"delete": metadata.DeleteUser{Tenant: "t", Name: "admin"},
		"revoke": metadata.RevokePrincipal{Revocation: metadata.Revocation{Tenant: "t", Principal: "user:admin", At: 1}},
	}[change])
}

func TestConnectionSurvivesPasswordChangesUntilARevocation(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, tt := range []struct {
		before, after     string // changes before and after the authentication with the password "a"
		connection, token bool   // whether they are still valid
	}{
		{"set=a", "set=a set=a", true, true},
		{"reset=a", "set=a", true, true},
		{"reset=a", "unset", true, true}, // the other mechanism was used
		{"reset=a", "set=b set=c", true, false},
		{"set=a", "set=b rotate=c", true, false},
		{"rotate=a", "finish set=b", true, false},
		{"set=a", "rotate=b cancel set=c", true, false},
		{"rotate=a", "cancel", false, false},
		{"set=a", "unset set=a", false, false},
		{"set=a", "set=b unset set=c", false, false},
		{"set=a", "set=b rotate=c finish", false, false},
		{"set=a", "rotate=b set=c finish", false, false},
		{"set=a", "set=b reset=c", false, false},
		{"set=a", "set=b revoke", false, false},
		{"delete set=a", "delete set=a", false, false},
	} {
		f := newFixture(t)
		apply := func(changes string) {
			for step := range strings.FieldsSeq(changes) {
				change, secret, _ := strings.Cut(step, "=")
				f.changeAdmin(change, secret)
			}
		}
		apply(tt.before)
		connection := f.login("a")
		token, err := f.startSession(connection) // as for a verified token with the same origin
		f.check(err)
		apply(tt.after) // the sessions see only the last image, as on a node that lags
		_, connectionErr := connection.Current()
		_, tokenErr := token.Current()
		if (connectionErr == nil) != tt.connection || (tokenErr == nil) != tt.token {
			t.Errorf("%+v: got %v for the connection and %v for the token", tt, connectionErr, tokenErr)
		}
	}
}

func TestSessionFollowsTheAccessRules(t *testing.T) {
	f := newEmptyFixture(t)
	id := f.identify("user:shop")
	f.expectAllowed(id, mayReadA, false)
	f.addRules("user:shop", readA)
	f.expectAllowed(id, mayReadA, true)
	f.addRules(auth.AllUsers, "deny "+readA)
	f.expectAllowed(id, mayReadA, false)
	f.apply(metadata.DeletePolicy{Policy: policy(auth.AllUsers, "deny "+readA)})
	f.expectAllowed(id, mayReadA, true)
	f.apply(metadata.DeletePolicy{Policy: policy("user:shop", readA)})
	f.expectAllowed(id, mayReadA, false)
}

func TestSessionDoesNotEnterARecreatedTenant(t *testing.T) {
	f := newEmptyFixture(t)
	old := f.identify("user:shop")
	f.recreateTenant()
	f.addRules("user:shop", readA)
	if _, err := old.Current(); !errors.Is(err, auth.ErrRevoked) {
		t.Errorf("got %v, want ErrRevoked", err)
	}
	f.expectAllowed(f.identify("user:shop"), mayReadA, true)
}

func TestRevocationEndsTheTokensThatItNames(t *testing.T) {
	login := &auth.Origin{Login: "login:app:1"}
	for _, tt := range []struct {
		name    string
		origin  *auth.Origin
		revoked string
		offset  time.Duration // of the revocation from the token's issue time
		want    error
	}{
		{"principal, later", nil, "app", time.Second, auth.ErrRevoked},
		{"principal, in the same second", nil, "app", 0, auth.ErrRevoked},
		{"principal, earlier", nil, "app", -time.Second, nil},
		{"another principal", nil, "other", time.Second, nil},
		{"actor, later", login, "gateway", time.Second, auth.ErrRevoked},
		{"actor, in the same second", login, "gateway", 0, auth.ErrRevoked},
		{"actor, earlier", login, "gateway", -time.Second, nil},
		{"principal, by a clock that is behind", login, "app", -time.Minute, auth.ErrRevoked},
		{"login", login, "login:app:1", -time.Minute, auth.ErrRevoked},
		{"another login", login, "login:app:2", time.Second, nil},
	} {
		f, issued := newEmptyFixture(t), time.Now()
		id := f.tokenSession(auth.Claims{Principal: "app", Actor: "gateway", Issued: issued, Origin: tt.origin})
		f.revoke(tt.revoked, issued.Add(tt.offset))
		if _, err := id.Current(); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v for the session, want %v", tt.name, err, tt.want)
		}
		want := "t/app by gateway"
		if tt.want != nil {
			want = rejected + "revoked"
		}
		id, err := f.authenticator().Tokens.Verify(t.Context(), "t", id.Token)
		expectOutcome(t, tt.name, id, err, want)
	}
}

func TestRevokedSessionStaysRevoked(t *testing.T) {
	f := newEmptyFixture(t)
	trust := metadata.PutIssuer{Tenant: "t", Issuer: metadata.Issuer{URL: issuerURL}}
	f.apply(trust)
	id, err := f.Identify("t", "subject", auth.Origin{Issuer: issuerURL})
	f.check(err)
	for _, cmd := range []metadata.Command{metadata.DeleteIssuer{Tenant: "t", URL: issuerURL}, trust} {
		f.apply(cmd)
		if _, err := id.Current(); !errors.Is(err, auth.ErrRevoked) {
			t.Errorf("after %T: got %v, want ErrRevoked", cmd, err)
		}
	}
}

func TestSessionHasTheGroupsOfItsStoredLoginAndEndsWithIt(t *testing.T) {
	f := newFixture(t)
	f.addProvider("")
	l := metadata.Login{
		Tenant: "t", Principal: "p", ID: "1", HasPublicID: true, Issuer: issuerURL, Groups: []string{"devs"},
		Digest: []byte("first"), Expires: 1,
	}
	refresh := metadata.RefreshLogin{Tenant: "t", Principal: "p", ID: "1", Presented: l.Digest, Next: l.Digest}
	f.elsewhere(func() { f.apply(metadata.CreateLogin{Login: l}) })
	origin := &auth.Origin{Issuer: issuerURL, LoginID: "1", Unrestricted: true}
	id := f.tokenSession(auth.Claims{Principal: "p", Issued: time.Now(), Origin: origin})
	f.expectAllowed(id, mayReadA, true)

	if next, _ := controller.Execute(f.image, refresh); next.AccessVersion() != f.image.AccessVersion() {
		t.Error("a refresh makes every session derive its permissions again")
	}
	refresh.Next = nil // deletes the login without a revocation
	f.image, _ = controller.Execute(f.image, refresh)
	if _, err := id.Current(); !errors.Is(err, auth.ErrRevoked) {
		t.Errorf("got %v, want ErrRevoked", err)
	}
}

func TestLoginThatMayNotHaveArrivedGetsAnErrorThatClientsRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, token := newLoginFixture(t, 1)
		verifier, err := f.NewVerifier(auth.AudienceBroker)
		testutil.Must(t, err)
		b := metadata.NewBuilder(f.image)
		b.DeleteLogin(f.image.Login("t", "p", "1"))
		withLogin, without := f.image, b.Build(2)
		revoked, _ := controller.Execute(withLogin, metadata.RevokePrincipal{
			Revocation: metadata.Revocation{Tenant: "t", Principal: "p", At: time.Now().Unix()},
		})
		for _, c := range []struct {
			image       *metadata.Image
			partitioned bool
			want        errcode.Kind
		}{
			{without, true, errcode.Overloaded},
			{without, false, errcode.AuthenticationFailed},
			{withLogin, true, errcode.OK},
			{revoked, true, errcode.AuthenticationFailed},
		} {
			f.image, f.latest, f.partitioned = c.image, c.image, c.partitioned
			if _, err := verifier.Verify(t.Context(), "t", token); errcode.Of(err) != c.want {
				t.Errorf("partitioned %t: got %v, want %v", c.partitioned, err, c.want)
			}
		}
	})
}

func TestSessionOutlastsItsTokenButEndsWithItsLogin(t *testing.T) {
	for name, tt := range map[string]struct {
		origin func(end int64) *auth.Origin
		want   error
	}{
		"login":          {func(end int64) *auth.Origin { return &auth.Origin{LoginExpires: end} }, auth.ErrLoginEnded},
		"login of 0.3.0": {func(int64) *auth.Origin { return &auth.Origin{Login: "l"} }, auth.ErrLoginEnded},
		"no login":       {func(int64) *auth.Origin { return &auth.Origin{} }, nil},
		"no origin":      {func(int64) *auth.Origin { return nil }, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, end := newEmptyFixture(t), time.Now().Add(12*time.Hour)
			id := f.tokenSession(auth.Claims{Principal: "p", Issued: time.Now(), Origin: tt.origin(end.Unix())})
			time.Sleep(time.Until(end) - time.Millisecond)
			if _, err := id.Current(); err != nil {
				t.Errorf("%s: got %v before the end", name, err)
			}
			time.Sleep(clockResolution)
			synctest.Wait()
			for range 2 {
				if _, err := id.Current(); !errors.Is(err, tt.want) {
					t.Errorf("%s: got %v, want %v", name, err, tt.want)
				}
			}
		})
	}
}
