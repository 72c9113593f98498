package access

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/metadata"
)

// fixture is an Authority over metadata with the tenant "t" and its administrator "admin".
type fixture struct {
	*Authority
	t             *testing.T
	image, latest *metadata.Image // Sync sets image to latest
}

var admin = Admin{Tenant: "t", Name: "admin", Secret: "secret"}

func newFixture(t *testing.T) *fixture {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.PutTenant(metadata.Tenant{Name: "t"})
	f := &fixture{t: t, image: b.Build(1)}
	f.Authority = New(f, time.Now)
	f.ensureAdmin(admin, true)
	return f
}

func (f *fixture) Image() *metadata.Image { return f.image }

func (f *fixture) Sync(context.Context) error { f.image = f.latest; return nil }

// Propose passes the result through a snapshot, to check that it is stored completely.
func (f *fixture) Propose(_ context.Context, cmd metadata.Command) (res metadata.Result, err error) {
	f.image, res = controller.Execute(f.image, cmd)
	f.image, err = controller.DecodeSnapshot(controller.EncodeSnapshot(f.image), nil)
	f.latest = f.image
	return res, err
}

func (f *fixture) check(err error) {
	if f.t.Helper(); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) apply(cmd metadata.Command) {
	res, err := f.Propose(f.t.Context(), cmd)
	f.check(cmp.Or(err, res.Err))
}

func (f *fixture) ensureAdmin(a Admin, want bool) {
	f.t.Helper()
	if changed, err := EnsureAdmin(f.t.Context(), f, a, time.Now()); err != nil || changed != want {
		f.t.Fatalf("EnsureAdmin = %t, %v, want %t", changed, err, want)
	}
}

func (f *fixture) login(secret string) *auth.Identity {
	f.t.Helper()
	id, err := f.VerifyPassword(f.t.Context(), Attempt{Tenant: "t", User: "admin"}, secret)
	f.check(err)
	return id
}

func TestAdministratorIsCreatedOnceUnlessReset(t *testing.T) {
	f := newFixture(t)
	f.apply(metadata.DeleteUser{Tenant: "t", Name: "admin"})
	f.ensureAdmin(admin, false)
	stale := f.image
	f.ensureAdmin(Admin{Tenant: "t", Name: "admin", Secret: "new", Reset: true}, true)
	f.image = stale // as on a node that lags
	if !f.login("new").Grants.AllowedCluster(auth.NodeManage) {
		t.Error("the administrator cannot manage nodes")
	}
}

func TestSessionEndsWithAnythingItReliedOn(t *testing.T) {
	key := metadata.KeyFromSeed(make([]byte, 32))
	for _, cmd := range []metadata.Command{
		metadata.DeleteTenant{Name: "t"},
		metadata.DeleteUser{Tenant: "t", Name: "admin"},
		metadata.AlterCredentials{Tenant: "t", Name: "admin", Delete: metadata.Mechanisms[:]},
		metadata.RetireSigningKey{Tenant: "t", ID: key.ID},
		metadata.RevokePrincipal{Revocation: metadata.Revocation{Tenant: "t", Principal: "user:admin", At: 1}},
	} {
		f := newFixture(t)
		f.apply(metadata.PutSigningKey{Tenant: "t", Key: key})
		signer, err := auth.NewSigner(key.ID, key.Seed)
		f.check(err)
		token, err := auth.Mint(auth.Claims{
			Tenant: "t", Principal: "user:admin", Audience: auth.AudienceBroker, Origin: f.login("secret").Origin,
			Issued: time.Now(), Expires: time.Now().Add(time.Hour),
		}, signer)
		f.check(err)
		v, err := f.NewVerifier(auth.AudienceBroker)
		f.check(err)
		id, err := v.Verify(t.Context(), "t", token)
		f.check(err)
		if current, err := id.Current(); current != id {
			t.Fatalf("the identity changed without a cause: %v", err)
		}
		f.apply(cmd)
		if _, err := id.Current(); !errors.Is(err, auth.ErrRevoked) {
			t.Errorf("after %T: got %v, want ErrRevoked", cmd, err)
		}
		if _, err := v.Verify(t.Context(), "t", token); err == nil {
			t.Errorf("the token is still accepted after %T", cmd)
		}
	}
}

func TestCredentialsMatchSCRAMAndHideUnknownUsers(t *testing.T) {
	f := newFixture(t)
	user := f.image.User("t", "admin")
	f.apply(metadata.DeleteUser{Tenant: "t", Name: "admin"})
	for _, got := range user.Credentials {
		client, err := Hash(got.Mechanism).NewClient("admin", "secret", "")
		f.check(err)
		want, err := client.GetStoredCredentialsWithError(KeyFactors(f.image, "t", "admin", got.Mechanism))
		if err != nil || !bytes.Equal(got.StoredKey, want.StoredKey) || !bytes.Equal(got.ServerKey, want.ServerKey) {
			t.Errorf("%s: the keys differ from a client's: %v", got.Mechanism, err)
		}
	}
}

func TestGuessingDelaysOnlyItsSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(nil, time.Now)
		attempt := func(user, from string, result error) time.Duration {
			start := time.Now()
			at := Attempt{User: user, From: netip.MustParseAddr(from)}
			if err := a.LimitGuesses(t.Context(), at, func() error { return result }); !errors.Is(err, result) {
				t.Fatal(err)
			}
			return time.Since(start)
		}
		var guessing, spraying time.Duration
		for i := range 70 {
			guessing += attempt("victim", fmt.Sprint("2001:db8::", i), ErrBadCredentials)
		}
		var delayed int // a few addresses may share the attacker's bucket
		for i := range 100 {
			delayed += int(attempt("victim", fmt.Sprint("192.0.2.", i), nil) / time.Second)
		}
		for i := range 700 {
			spraying += attempt(fmt.Sprint(i), "198.51.100.1", ErrBadCredentials)
		}
		if guessing != time.Minute || spraying < time.Minute || delayed > 1 {
			t.Errorf("guessing took %s, spraying %s, and %d other clients were delayed", guessing, spraying, delayed)
		}
	})
}

func TestBurstOfAttemptsIsLimitedOnlyIfTheyFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, at := New(nil, time.Now), Attempt{User: "shop", From: netip.MustParseAddr("192.0.2.1")}
		burst := func(n int, result error) int32 {
			var checked atomic.Int32
			var wg sync.WaitGroup
			for range n {
				wg.Go(func() {
					_ = a.LimitGuesses(t.Context(), at, func() error {
						checked.Add(1)
						time.Sleep(10 * time.Millisecond)
						return result
					})
				})
			}
			wg.Wait()
			return checked.Load()
		}
		if right, wrong, after := burst(120, nil), burst(120, ErrBadCredentials), burst(1, nil); right != 120 ||
			wrong != 15 || after != 1 {
			t.Errorf("checked %d right passwords, %d wrong ones and then %d right; want 120, 15 and 1", right, wrong, after)
		}
	})
}

func TestAttemptsDoNotQueueForeverBehindSlowChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, at := New(nil, time.Now), Attempt{User: "shop"}
		for range checksPerAddress {
			go func() { _ = a.LimitGuesses(t.Context(), at, func() error { <-t.Context().Done(); return nil }) }()
		}
		synctest.Wait()
		if err := a.LimitGuesses(t.Context(), at, func() error { return nil }); !errors.Is(err, ErrThrottled) {
			t.Errorf("got %v", err)
		}
	})
}

func TestKeyIDsDoNotLookLikeFlags(t *testing.T) {
	for range 300 {
		if id := NewSigningKey().ID; id[0] == '-' {
			t.Fatal(id)
		}
	}
}

// Kafka's tools set the password of one mechanism at a time.
func TestSettingAPasswordRevokesTheOldSecretForAllMechanisms(t *testing.T) {
	f := newFixture(t)
	old := f.login("secret")
	for _, m := range []metadata.Mechanism{metadata.ScramSHA512, metadata.ScramSHA256} {
		c, err := hashSecret(m, KeyFactors(f.image, "t", "admin", m), m.String(), time.Now())
		f.check(err)
		f.apply(metadata.AlterCredentials{Tenant: "t", Name: "admin", Set: []metadata.Credential{c}})
		if _, err := f.VerifyPassword(t.Context(), Attempt{Tenant: "t", User: "admin"}, "secret"); err == nil {
			t.Error("the old secret is still accepted")
		}
		if _, err := old.Current(); err != nil {
			t.Errorf("the old session has ended: %v", err)
		}
	}
	for _, m := range metadata.Mechanisms { // separately set passwords are independent, as in Kafka
		f.login(m.String())
	}
}

// A user's revocation also rejects client certificates, which can be valid for years.
func TestRevocationOfAUserIsNeverForgotten(t *testing.T) {
	f := newFixture(t)
	for i, principal := range []string{"user:cert", "subject", "another"} {
		f.apply(metadata.RevokePrincipal{Revocation: metadata.Revocation{Tenant: "t", Principal: principal, At: int64(i) * 1e8}})
	}
	if user, subject := f.image.RevokedAt("t", "user:cert"), f.image.RevokedAt("t", "subject"); user == 0 || subject != 0 {
		t.Errorf("the user is revoked at %d and the subject at %d, want only the user", user, subject)
	}
}
