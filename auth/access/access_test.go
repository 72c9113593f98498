package access

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/idp"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// fixture is an Authority over metadata with the tenant "t" and its administrator "admin".
type fixture struct {
	*Authority
	t             *testing.T
	image, latest *metadata.Image  // Sync sets image to latest
	partitioned   bool             // Sync blocks, as it does while the controllers are unreachable
	lose          metadata.Command // Propose fails with errLost for commands of this type
}

var admin = Admin{Tenant: "t", Name: "admin", Secret: "secret"}

var (
	errLost = errors.New("the proposal was lost")
	office  = netip.MustParseAddr("192.0.2.1")
	home    = netip.MustParseAddr("198.51.100.1")
)

func newFixture(t *testing.T) *fixture {
	f := newEmptyFixture(t)
	f.ensureAdmin(admin, true)
	return f
}

// newEmptyFixture omits the administrator, whose secret is slow to hash, and the tenant's signing key.
func newEmptyFixture(t *testing.T) *fixture {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.PutTenant(metadata.Tenant{Name: "t"})
	f := &fixture{t: t, image: b.Build(1)}
	f.Authority, f.latest = New(f, time.Now), f.image
	return f
}

func (f *fixture) Image() *metadata.Image { return f.image }

func (f *fixture) Sync(ctx context.Context) error {
	if f.partitioned {
		<-ctx.Done()
		return ctx.Err()
	}
	f.image = f.latest
	return nil
}

// Propose passes the result through a snapshot, to check that it is stored completely.
func (f *fixture) Propose(_ context.Context, cmd metadata.Command) (res metadata.Result, err error) {
	if reflect.TypeOf(cmd) == reflect.TypeOf(f.lose) {
		return res, errLost
	}
	f.image, res = controller.Execute(f.latest, cmd)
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
	f.t.Helper()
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

// elsewhere makes changes through another node. This node sees them after its next Sync.
func (f *fixture) elsewhere(change func()) {
	stale := f.image
	change()
	f.image = stale
}

// policy parses a rule of the form "ACTION OBJECT".
func policy(subject, rule string) metadata.Policy {
	i := strings.LastIndex(rule, " ")
	return metadata.Policy{Tenant: "t", Subject: subject, Action: rule[:i], Object: rule[i+1:]}
}

func (f *fixture) addRules(subject string, rules ...string) {
	f.t.Helper()
	for _, rule := range rules {
		f.apply(metadata.PutPolicy{Policy: policy(subject, rule)})
	}
}

func (f *fixture) assign(subject, role string) {
	f.apply(metadata.PutGrouping{Grouping: metadata.Grouping{Tenant: "t", User: subject, Role: role}})
}

func (f *fixture) revoke(principal string, at time.Time) {
	f.apply(metadata.RevokePrincipal{Revocation: metadata.Revocation{Tenant: "t", Principal: principal, At: at.Unix()}})
}

func (f *fixture) recreateTenant() {
	f.apply(metadata.DeleteTenant{Name: "t"})
	f.apply(metadata.CreateTenant{Name: "t"})
}

// setPassword sets a user's password for SCRAM-SHA-256, as Kafka's tools do.
func (f *fixture) setPassword(user, password string, factors scram.KeyFactors) {
	c, err := hashSecret(metadata.ScramSHA256, factors, password, time.Now())
	f.check(err)
	f.apply(metadata.AlterCredentials{Tenant: "t", Name: user, Create: true, Set: []metadata.Credential{c}})
}

var clientFactors = scram.KeyFactors{Salt: "chosen by a client", Iters: metadata.MinIterations}

// identify starts a session without a credential, as for a client certificate.
func (f *fixture) identify(principal string) *auth.Identity {
	f.t.Helper()
	id, err := f.Identify("t", principal, auth.Origin{})
	f.check(err)
	return id
}

// authenticator returns an Authenticator whose default tenant is "t". That tenant has the static password "static".
func (f *fixture) authenticator() *Authenticator {
	tokens, err := f.NewVerifier(auth.AudienceBroker)
	f.check(err)
	return &Authenticator{
		Image: f.Image, Users: f.Authority, Tokens: tokens, Providers: idp.NewVerifier(idp.Options{}, time.Now),
		Static: StaticPasswords{"t": sha256.Sum256([]byte("static"))}, DefaultTenant: "t",
	}
}

// mint signs a token with the tenant's current key. By default, it is for the brokers of "t" and valid for an hour.
func (f *fixture) mint(c auth.Claims) string {
	f.t.Helper()
	c.Tenant, c.Audience = cmp.Or(c.Tenant, "t"), cmp.Or(c.Audience, auth.AudienceBroker)
	c.Issued = cmp.Or(c.Issued, time.Now())
	c.Expires = c.Issued.Add(time.Hour)
	f.check(EnsureSigningKey(f.t.Context(), f, c.Tenant))
	key, _ := f.image.Tenant(c.Tenant).CurrentKey()
	signer, err := auth.NewSigner(key.ID, key.Seed)
	f.check(err)
	token, err := auth.Mint(c, signer)
	f.check(err)
	return token
}

// tokenSession starts a session with a new token.
func (f *fixture) tokenSession(c auth.Claims) *auth.Identity {
	f.t.Helper()
	id, err := f.authenticator().Tokens.Verify(f.t.Context(), "t", f.mint(c))
	f.check(err)
	return id
}

func (f *fixture) permissions(list ...string) []auth.Permission {
	f.t.Helper()
	parsed, err := auth.ParsePermissions(list)
	f.check(err)
	return parsed
}

// expectAllowed checks whether a session currently has a permission.
func (f *fixture) expectAllowed(id *auth.Identity, permission string, want bool) {
	f.t.Helper()
	current, err := id.Current()
	f.check(err)
	if got := current.Grants.Allows(f.permissions(permission)[0]); got != want {
		f.t.Errorf("%v has %s: got %t, want %t", id, permission, got, want)
	}
}

// An expected outcome of authentication is either the text of an identity, or rejected and a part of the logged cause.
const (
	rejected       = "rejected: "
	badCredentials = rejected + "user name or password is wrong"
)

func expectOutcome(t *testing.T, name string, id *auth.Identity, err error, want string) {
	t.Helper()
	if cause, isRejection := strings.CutPrefix(want, rejected); !isRejection {
		if err != nil || id.String() != want {
			t.Errorf("%s: got %v, %+v, want %s", name, id, err, want)
		}
	} else if errcode.Of(err) != errcode.AuthenticationFailed || !strings.Contains(auth.DetailOf(err), cause) {
		t.Errorf("%s: got %v, %+v (%v), want it %s", name, id, err, errcode.Of(err), want)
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
		if _, err := v.Verify(t.Context(), "t", token); errcode.Of(err) != errcode.AuthenticationFailed {
			t.Errorf("the token after %T: got %v, want AuthenticationFailed", cmd, err)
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

// Kafka's tools set the password of one mechanism at a time.
func TestSettingAPasswordRevokesTheOldSecretForAllMechanisms(t *testing.T) {
	f := newFixture(t)
	old := f.login("secret")
	for _, m := range []metadata.Mechanism{metadata.ScramSHA512, metadata.ScramSHA256} {
		c, err := hashSecret(m, KeyFactors(f.image, "t", "admin", m), m.String(), time.Now())
		f.check(err)
		f.apply(metadata.AlterCredentials{Tenant: "t", Name: "admin", Set: []metadata.Credential{c}})
		f.expect("secret", ErrBadCredentials)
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
