package controller

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

const (
	testIssuer  = "https://idp"
	otherIssuer = "https://other"
)

func trust(url string) metadata.PutIssuer {
	return metadata.PutIssuer{Tenant: "default", Issuer: metadata.Issuer{URL: url}}
}

// newLoginFleet returns a cluster whose default tenant trusts testIssuer and otherIssuer, and has the given logins.
func newLoginFleet(t *testing.T, logins ...metadata.Login) testFleet {
	f := newTestFleet(t, 0, "")
	f.run(errcode.OK, trust(testIssuer))
	f.run(errcode.OK, trust(otherIssuer))
	for _, l := range logins {
		f.run(errcode.OK, metadata.CreateLogin{Login: l})
	}
	return f
}

// newTestLogin returns a login with the digest "first" that expires at 1000.
func newTestLogin(principal, id string) metadata.Login {
	return metadata.Login{
		Tenant: "default", Principal: principal, ID: id, Issuer: testIssuer, Digest: []byte("first"), Expires: 1000,
	}
}

// refresh returns the command that presents a digest for l at the time 500.
func refresh(l metadata.Login, presented, next string) metadata.RefreshLogin {
	return metadata.RefreshLogin{
		Tenant: l.Tenant, Principal: l.Principal, ID: l.ID, Presented: []byte(presented), Next: []byte(next), Now: 500,
	}
}

func revoke(principal string, at int64) metadata.RevokePrincipal {
	return metadata.RevokePrincipal{Revocation: metadata.Revocation{Tenant: "default", Principal: principal, At: at}}
}

// expectLogins checks the default tenant's logins, given as "principal/ID".
func (f testFleet) expectLogins(want ...string) {
	f.t.Helper()
	var got []string
	for l := range f.image.Logins("default") {
		got = append(got, l.Principal+"/"+l.ID)
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("logins %q, want %q", got, want)
	}
}

// expectRevocations checks the default tenant's revocations, given as times by principal.
func (f testFleet) expectRevocations(want map[string]int64) {
	f.t.Helper()
	got := map[string]int64{}
	for r := range f.image.Revocations("default") {
		got[r.Principal] = r.At
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		f.t.Errorf("revocations %v, want %v", got, want)
	}
}

func TestIssuerIsReplacedOnlyOnRequest(t *testing.T) {
	f := newLoginFleet(t)
	put := trust(testIssuer)
	put.Issuer.SubjectClaim = "email"
	f.reject(errcode.TopicExists, "already exists", put)
	put.Replace = true
	f.run(errcode.OK, put)
	tenant := f.image.Tenant("default")
	if len(tenant.Issuers) != 2 || tenant.Issuer(testIssuer).SubjectClaim != "email" || tenant.Issuer(otherIssuer) == nil {
		t.Errorf("issuers %+v", tenant.Issuers)
	}
}

func TestIssuerSizeIsLimited(t *testing.T) {
	f, put := newTestFleet(t, 0, ""), trust(testIssuer)
	put.Issuer.SubjectClaim = strings.Repeat("c", metadata.MaxIssuerBytes-put.Issuer.Bytes()+1)
	f.reject(errcode.InvalidRequest, "exceed", put)
	put.Issuer.SubjectClaim = put.Issuer.SubjectClaim[1:]
	f.run(errcode.OK, put)
}

func TestTenantAtItsIssuerLimitCanOnlyReplace(t *testing.T) {
	f := newTestFleet(t, 0, "")
	for i := range metadata.MaxIssuers {
		f.run(errcode.OK, trust(fmt.Sprint(testIssuer, i)))
	}
	f.reject(errcode.PolicyViolation, "limit", trust(otherIssuer))
	replace := trust(testIssuer + "0")
	replace.Replace = true
	f.run(errcode.OK, replace)
}

func TestDeletingAnIssuerEndsOnlyItsLogins(t *testing.T) {
	other := newTestLogin("bob", "1")
	other.Issuer = otherIssuer
	f := newLoginFleet(t, newTestLogin("alice", "1"), newTestLogin("alice", "2"), other)
	remove := metadata.DeleteIssuer{Tenant: "default", URL: testIssuer}
	f.run(errcode.OK, remove)
	f.expectLogins("bob/1")
	f.reject(errcode.ResourceNotFound, "does not trust", remove)
	f.reject(errcode.ResourceNotFound, "does not trust", metadata.CreateLogin{Login: newTestLogin("alice", "3")})
	other.ID = "2"
	f.run(errcode.OK, metadata.CreateLogin{Login: other})
}

func TestLoginWithATokenFromBeforeARevocationIsRejected(t *testing.T) {
	f := newLoginFleet(t)
	f.run(errcode.OK, revoke("alice", 100))
	f.reject(errcode.AuthenticationFailed, "revoked",
		metadata.CreateLogin{Login: newTestLogin("alice", "earlier"), Authenticated: 99})
	f.run(errcode.OK, metadata.CreateLogin{Login: newTestLogin("alice", "same"), Authenticated: 100})
	f.run(errcode.OK, metadata.CreateLogin{Login: newTestLogin("alice", "unknown")})
	f.run(errcode.OK, metadata.CreateLogin{Login: newTestLogin("bob", "earlier"), Authenticated: 99})
	f.expectLogins("alice/same", "alice/unknown", "bob/earlier")
}

func TestLoginSizeIsLimited(t *testing.T) {
	f, l := newLoginFleet(t), newTestLogin("alice", "1")
	l.Request = make([]byte, metadata.MaxLoginBytes-l.Bytes()+1)
	f.reject(errcode.InvalidRequest, "exceed", metadata.CreateLogin{Login: l})
	l.Request = l.Request[1:]
	f.run(errcode.OK, metadata.CreateLogin{Login: l})
}

func TestNewLoginDeletesExpiredOnes(t *testing.T) {
	expired, valid := newTestLogin("alice", "expired"), newTestLogin("alice", "valid")
	expired.Expires, valid.Expires = 500, 501
	f := newLoginFleet(t, expired, valid)
	f.run(errcode.OK, metadata.CreateLogin{Login: newTestLogin("bob", "1"), Now: 500})
	f.expectLogins("alice/valid", "bob/1")
}

func TestLoginBeyondTheLimitReplacesTheOneThatExpiresFirst(t *testing.T) {
	for _, c := range []struct {
		large bool
		limit int
	}{
		{false, metadata.MaxSmallLoginsPerPrincipal},
		{true, metadata.MaxLoginsPerPrincipal},
	} {
		other := newTestLogin("bob", "1")
		other.Expires = 1
		f := newLoginFleet(t, other)
		var want []string
		for i := range c.limit + 1 {
			l := newTestLogin("alice", fmt.Sprintf("%03d", i))
			if c.large {
				l.Request = append(l.Request, make([]byte, metadata.MaxLoginBytes-l.Bytes())...)
			}
			if i == 7 {
				l.Expires--
			} else {
				want = append(want, "alice/"+l.ID)
			}
			f.run(errcode.OK, metadata.CreateLogin{Login: l})
		}
		f.expectLogins(append(want, "bob/1")...)
	}
}

func TestRefreshChangesOnlyTheDigest(t *testing.T) {
	l := newTestLogin("alice", "1")
	f := newLoginFleet(t, l)
	f.run(errcode.OK, refresh(l, "first", "second"))
	f.run(errcode.OK, refresh(l, "second", "third"))
	l.Digest = []byte("third")
	if got := f.image.Login("default", "alice", "1"); got == nil || fmt.Sprint(*got) != fmt.Sprint(l) {
		t.Errorf("got %+v, want %+v", got, l)
	}
	f.reject(errcode.ResourceNotFound, "ended", refresh(newTestLogin("bob", "1"), "third", "fourth"))
}

func TestRefreshWithoutASuccessorEndsTheLogin(t *testing.T) {
	l := newTestLogin("alice", "1")
	f := newLoginFleet(t, l, newTestLogin("alice", "2"))
	f.run(errcode.ResourceNotFound, refresh(l, "first", ""))
	f.expectLogins("alice/2")
	f.expectRevocations(nil)
}

// RFC 9700, section 4.14.2.
func TestReplayedRefreshTokenRevokesItsLogin(t *testing.T) {
	l := newTestLogin("alice", "1")
	f := newLoginFleet(t, l, newTestLogin("alice", "2"))
	f.run(errcode.OK, refresh(l, "first", "second"))
	f.run(errcode.ResourceNotFound, refresh(l, "first", "stolen"))
	f.expectLogins("alice/2")
	f.expectRevocations(map[string]int64{l.RevocationName(): 500})
}

func TestManyReplaysRevokeThePrincipal(t *testing.T) {
	f := newLoginFleet(t, newTestLogin("alice", "kept"), newTestLogin("bob", "kept"))
	replay := func(principal string, id int) string {
		l := newTestLogin(principal, fmt.Sprint(id))
		f.run(errcode.OK, metadata.CreateLogin{Login: l})
		f.run(errcode.ResourceNotFound, refresh(l, "wrong", "next"))
		return l.RevocationName()
	}
	ofBob := replay("bob", 0)
	for i := range metadata.MaxLoginsPerPrincipal {
		replay("alice", i)
	}
	f.expectLogins("alice/kept", "bob/kept")
	replay("alice", metadata.MaxLoginsPerPrincipal)
	f.expectLogins("bob/kept")
	f.expectRevocations(map[string]int64{"alice": 500, ofBob: 500})
}

func TestRevocationEndsOnlyThePrincipalsLogins(t *testing.T) {
	f := newLoginFleet(t, newTestLogin("alice", "1"), newTestLogin("alice", "2"), newTestLogin("bob", "1"))
	f.reject(errcode.InvalidRequest, "principal is empty", revoke("", 100))
	f.run(errcode.OK, revoke("alice", 100))
	f.expectLogins("bob/1")
	f.expectRevocations(map[string]int64{"alice": 100})
}

// A node with a slow clock must not make revoked tokens valid again.
func TestRevocationTimeAlwaysIncreases(t *testing.T) {
	f := newLoginFleet(t)
	for _, step := range []struct{ at, want int64 }{{100, 100}, {100, 101}, {50, 102}, {200, 200}} {
		f.run(errcode.OK, revoke("alice", step.at))
		f.expectRevocations(map[string]int64{"alice": step.want})
	}
}

func TestRepeatsDoNotMoveTheTimeOfARevocation(t *testing.T) {
	f := newLoginFleet(t)
	for _, step := range []struct {
		at                 int64
		spares             bool
		want, forOperators int64
	}{{90, true, 90, 0}, {100, false, 100, 100}, {100, false, 100, 100}, {50, true, 100, 100}, {101, true, 101, 100}} {
		cmd := revoke("alice", step.at)
		cmd.Revocation.SparesOperators = step.spares
		f.run(errcode.OK, cmd)
		got := f.image.LastRevocation("default", "alice", false)
		forOperators := f.image.LastRevocation("default", "alice", true)
		if got.Time() != step.want || forOperators.Time() != step.forOperators {
			t.Errorf("%+v: got %+v, and %+v for operators", step, got, forOperators)
		}
	}
}

func TestRevocationDeletesExpiredOnesExceptThoseOfUsersSubjectsAndIssuers(t *testing.T) {
	f := newLoginFleet(t)
	subject, issuer := strings.Repeat("ab", 32), metadata.IssuerRevocationName("https://old.example")
	f.run(errcode.OK, revoke(subject, 99))
	f.run(errcode.OK, revoke(issuer, 99))
	f.run(errcode.OK, revoke("expired", 99))
	f.run(errcode.OK, revoke("user:old", 99))
	f.run(errcode.OK, revoke("recent", 100))
	const now = 100 + metadata.RevocationSeconds
	f.run(errcode.OK, revoke("alice", now))
	f.expectRevocations(map[string]int64{"user:old": 99, subject: 99, issuer: 99, "recent": 100, "alice": now})
}
