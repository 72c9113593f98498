package access

import (
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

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

func TestKeyIDsDoNotLookLikeFlags(t *testing.T) {
	for range 300 {
		if id := NewSigningKey().ID; id[0] == '-' {
			t.Fatal(id)
		}
	}
}

func TestNodeThatLagsDoesNotReplaceTheAdministrator(t *testing.T) {
	f := newEmptyFixture(t)
	f.elsewhere(func() { f.ensureAdmin(admin, true) })
	f.ensureAdmin(Admin{Tenant: "t", Name: "admin", Secret: "other"}, false)
	f.expect("secret", nil)
	f.expect("other", ErrBadCredentials)
}

func TestRestartWithAnAdministratorNeedsNoProposal(t *testing.T) {
	f := newFixture(t)
	f.lose = metadata.CreateUser{}
	f.ensureAdmin(admin, false)
}

func TestAdministratorHasAllPermissionsAndASigningKey(t *testing.T) {
	f := newFixture(t)
	want := f.permissions("tenant.manage:cluster:*", "node.view:cluster:*", "node.manage:cluster:*",
		"tenant.manage:tenant:t", "rbac.view:tenant:t", "rbac.policy.manage:tenant:t", "rbac.assignment.manage:tenant:t")
	expectPermissions(t, PermissionsOf(f.image, "t", "user:admin"), want)
	if _, ok := f.image.Tenant("t").CurrentKey(); !ok {
		t.Error("the tenant has no current signing key")
	}
}

func TestAdministratorCanBeCreatedFromTheHashOfItsSecret(t *testing.T) {
	f := newEmptyFixture(t)
	hash, err := HashSecret("secret")
	f.check(err)
	f.ensureAdmin(Admin{Tenant: "t", Name: "admin", Secret: hash}, true)
	f.expect("secret", nil)
	f.expect(hash, ErrBadCredentials)
}

func TestMalformedHashCreatesNoAdministrator(t *testing.T) {
	const size = hashSaltBytes + 2*sha256.Size + 2*sha512.Size
	encode := func(n int) string { return hashPrefix + base64.StdEncoding.EncodeToString(make([]byte, n)) }
	for hash, want := range map[string]error{
		encode(size):              nil,
		encode(size) + "!":        errMalformedHash,
		encode(size + 1):          errMalformedHash,
		encode(size - 1):          errMalformedHash,
		encode(hashSaltBytes - 1): errMalformedHash,
		encode(0):                 errMalformedHash,
	} {
		f := newEmptyFixture(t)
		changed, err := EnsureAdmin(t.Context(), f, Admin{Tenant: "t", Name: "admin", Secret: hash}, time.Now())
		created := f.image.User("t", "admin") != nil
		if !errors.Is(err, want) || changed != (want == nil) || created != changed {
			t.Errorf("%s: got %t, %v, created %t, want %v", hash, changed, err, created, want)
		}
	}
}

func TestEnsureAdminReportsALostProposal(t *testing.T) {
	for _, cmd := range []metadata.Command{metadata.CreateUser{}, metadata.PutSigningKey{}, metadata.ActivateSigningKey{}} {
		f := newEmptyFixture(t)
		f.lose = cmd
		if _, err := EnsureAdmin(t.Context(), f, admin, time.Now()); !errors.Is(err, errLost) {
			t.Errorf("without %T: got %v", cmd, err)
		}
	}
}

func TestAdministratorAndSigningKeyNeedTheirTenant(t *testing.T) {
	f := newEmptyFixture(t)
	changed, err := EnsureAdmin(t.Context(), f, Admin{Tenant: "missing", Name: "admin", Secret: "secret"}, time.Now())
	if changed || errcode.Of(err) != errcode.ResourceNotFound {
		t.Errorf("EnsureAdmin = %t, %v, want ResourceNotFound", changed, err)
	}
	if err := EnsureSigningKey(t.Context(), f, "missing"); errcode.Of(err) != errcode.ResourceNotFound {
		t.Errorf("EnsureSigningKey = %v, want ResourceNotFound", err)
	}
}

func TestEnsureSigningKeyKeepsTheCurrentKey(t *testing.T) {
	f := newEmptyFixture(t)
	f.check(EnsureSigningKey(t.Context(), f, "t"))
	first, _ := f.image.Tenant("t").CurrentKey()
	f.check(EnsureSigningKey(t.Context(), f, "t"))
	if keys := f.image.Tenant("t").Keys; len(keys) != 1 || keys[0].ID != first.ID {
		t.Errorf("got %v, want only %v", keys, first)
	}
}

func TestEnsureSigningKeyReportsWhyTheKeyWasRejected(t *testing.T) {
	f := newEmptyFixture(t)
	for range metadata.MaxSigningKeys {
		f.apply(metadata.PutSigningKey{Tenant: "t", Key: NewSigningKey()})
	}
	if err := EnsureSigningKey(t.Context(), f, "t"); err == nil || !strings.Contains(err.Error(), "retire one first") {
		t.Errorf("got %v, want the limit on keys", err)
	}
}
