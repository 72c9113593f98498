package budget

import (
	"runtime"
	"strconv"
	"testing"
	"time"
)

// exhaust acquires all that b admits, in steps of 1 KiB.
func exhaust(b *Budget) *Budget {
	for b.Admit(1 << 10) {
		b.Charge(1 << 10)
	}
	return b
}

func TestAccountTakesSevenEighthsOfWhatOthersLeaveFree(t *testing.T) {
	b := New(64 << 20)
	for _, step := range []struct {
		owner Owner
		want  int64
	}{
		{Owner{Tenant: "a", User: "alice"}, 49 << 20},
		{Owner{Tenant: "a", User: "bob"}, 6272 << 10},
		{Owner{Tenant: "b"}, 7952 << 10},
	} {
		account := exhaust(b.For(step.owner))
		if account.Used() != step.want {
			t.Errorf("%v got %d bytes, want %d", step.owner, account.Used(), step.want)
		}
		defer runtime.KeepAlive(account)
	}
}

func TestLightUserIsAdmittedToAFullBudget(t *testing.T) {
	const limit = 64 << 20
	b := New(limit)
	heavy := exhaust(b.For(Owner{Tenant: "a", User: "heavy"}))
	b.Charge(2 * limit) // as replication may
	for _, o := range []Owner{{Tenant: "a", User: "light"}, {Tenant: "b", User: "light"}} {
		if !b.For(o).Admit(64 << 10) {
			t.Errorf("%v was rejected", o)
		}
	}
	if heavy.Admit(1) {
		t.Error("the heavy user was admitted")
	}
}

func TestManyUsersCannotMultiplyTheirMinimums(t *testing.T) {
	const limit = 64 << 20
	b := New(limit)
	b.Charge(limit)
	var users []*Budget
	for i := range 5000 {
		users = append(users, exhaust(b.For(Owner{Tenant: "a", User: strconv.Itoa(i)})))
	}
	if over := b.Used() - limit; over > limit/2 {
		t.Errorf("%d users exceed the limit by %d bytes", len(users), over)
	}
}

func TestUnusedAccountsAreForgotten(t *testing.T) {
	b := New(1 << 20)
	kept := b.For(Owner{Tenant: "a", User: "kept"})
	for i := range 100 {
		b.For(Owner{Tenant: "b", User: strconv.Itoa(i)})
	}
	for deadline := time.Now().Add(time.Minute); len(b.accounts.list()) > 1 && time.Now().Before(deadline); {
		runtime.GC()
	}
	if n := len(b.accounts.list()); n != 1 || b.For(Owner{Tenant: "a", User: "kept"}) != kept {
		t.Errorf("%d tenants remain, want only the one that is referred to", n)
	}
}
