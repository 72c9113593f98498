package controller

import (
	"fmt"
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/metadata"
)

// signIns creates logins of about 4 KiB, each of which expires later than the one before.
type signIns struct {
	t     *testing.T
	s     *state
	count int
}

func newSignIns(t *testing.T, memory *budget.Budget) *signIns {
	f := &signIns{t: t, s: newState(metadata.NewImage(nil))}
	f.s.memory = memory
	for _, tenant := range []string{"a", "b"} {
		f.must(metadata.CreateTenant{Name: tenant})
		f.must(metadata.PutIssuer{Tenant: tenant, Issuer: metadata.Issuer{URL: "i"}})
	}
	return f
}

func (f *signIns) must(cmd metadata.Command) {
	f.t.Helper()
	if res := f.s.apply(f.s.image.Version()+1, cmd); res.Err != nil {
		f.t.Fatal(res.Err)
	}
}

func (f *signIns) as(tenant, subject string, cmd metadata.Command) metadata.Guarded {
	return metadata.Guarded{Tenant: tenant, Incarnation: f.s.image.Tenant(tenant).Incarnation, User: subject, Command: cmd}
}

// login returns the command for a login. Later logins have lower IDs, so that the order of the keys decides nothing.
func (f *signIns) login(tenant, subject string) (metadata.Guarded, *metadata.Login) {
	f.count++
	l := metadata.Login{
		Tenant: tenant, Principal: subject, ID: fmt.Sprint(999_999 - f.count), Issuer: "i", Request: make([]byte, 4<<10),
		Expires: int64(f.count),
	}
	return f.as(tenant, subject, metadata.CreateLogin{Login: l}), &l
}

func (f *signIns) signIn(tenant, subject string) *metadata.Login {
	f.t.Helper()
	cmd, l := f.login(tenant, subject)
	f.must(cmd)
	f.expectKept(true, l)
	return l
}

func (f *signIns) expectKept(want bool, logins ...*metadata.Login) {
	f.t.Helper()
	for _, l := range logins {
		if kept := f.s.image.Login(l.Tenant, l.Principal, l.ID) != nil; kept != want {
			f.t.Fatalf("login %d of %s is kept: %t", l.Expires, l.Principal, kept)
		}
	}
}

func TestLoginsUseAQuarterOfTheTenantsShare(t *testing.T) {
	const capacity = 1 << 20
	f := newSignIns(t, budget.New(capacity))
	neighbours := f.signIn("b", "job")
	var jobs []*metadata.Login
	for i := range 500 {
		jobs = append(jobs, f.signIn("a", fmt.Sprintf("job%03d", 999-i)))
	}
	kept := len(slices.Collect(f.s.image.Logins("a")))
	f.expectKept(false, jobs[:len(jobs)-kept]...)
	f.expectKept(true, neighbours)
	quarter := budget.FairShare(capacity-capacity/operatorReserve) / 4
	if used := f.s.image.FootprintOf("a", "")[metadata.MemoryBytes]; used < quarter-8<<10 || used > quarter+2<<10 {
		t.Errorf("the tenant uses %d bytes, want about %d", used, quarter)
	}
	f.must(f.as("a", "dev", metadata.CreateNamespace{Tenant: "a", Name: "ns"}))
}

func TestSubjectWithTheMostLoginsLosesItsOldest(t *testing.T) {
	f := newSignIns(t, budget.New(1<<20))
	people := []*metadata.Login{f.signIn("a", "ann"), f.signIn("a", "ann"), f.signIn("a", "zoe")}
	var jobs []*metadata.Login
	for range 100 {
		jobs = append(jobs, f.signIn("a", "job"))
	}
	people = append(people, f.signIn("a", "zoe"))
	f.expectKept(true, people...)
	kept := len(slices.Collect(f.s.image.Logins("a"))) - len(people)
	f.expectKept(false, jobs[:len(jobs)-kept]...)
	f.expectKept(true, jobs[len(jobs)-kept:]...)
}

func TestOneSignInReducesLoginsThatExceedTheirShareEvenly(t *testing.T) {
	f := newSignIns(t, nil)
	for range 100 {
		f.signIn("a", "one")
		f.signIn("a", "two")
	}
	f.s.memory = budget.New(1 << 20) // as after an upgrade, or with a lower budget
	f.signIn("a", "ann")
	counts := map[string]int{}
	for l := range f.s.image.Logins("a") {
		counts[l.Principal]++
	}
	if one, two := counts["one"], counts["two"]; one < 20 || one > 25 || two < one || two > one+1 {
		t.Errorf("got %v", counts)
	}
}

func TestOneSignInCanEndAllLoginsOfSeveralSubjects(t *testing.T) {
	f := newSignIns(t, nil)
	var jobs []*metadata.Login
	for i := range 100 {
		jobs = append(jobs, f.signIn("a", fmt.Sprintf("job%03d", i)))
	}
	f.s.memory = budget.New(1 << 20)
	f.signIn("a", "ann")
	f.expectKept(false, jobs[:50]...)
	f.expectKept(true, jobs[60:]...)
}

func TestOperatorKeepsBothLoginsInAFullCluster(t *testing.T) {
	f := newSignIns(t, nil)
	for range 100 {
		f.signIn("b", "job")
	}
	f.s.memory = budget.New(64 << 10)
	var logins []*metadata.Login
	for range 2 {
		cmd, l := f.login("a", "operator")
		cmd.Operator = true
		f.must(cmd)
		logins = append(logins, l)
	}
	f.expectKept(true, logins...)
}
