package budget

import (
	"runtime"
	"sync"
	"weak"
)

// minimumDivisor gives the part of a budget's guarantee that its accounts can use even if the budget is full.
const minimumDivisor = 8

// Owner identifies an account.
type Owner struct {
	Tenant string
	// User is empty for anonymous clients and for state whose user is not known, which are charged to the tenant directly.
	User string
}

// FairShare returns the limit of a tenant or a user, given the capacity that the others leave free: seven eighths of
// it. It rounds up, so that an account can have the last of a number of objects.
func FairShare(free int64) int64 { return free - free/8 }

// accounts holds the accounts within a budget or within a tenant's account.
type accounts struct {
	mu sync.Mutex
	// An account exists while anything refers to it, so its users need not count references, and a client cannot leave
	// accounts behind by signing in under many names.
	byName map[string]weak.Pointer[Budget]
	limit  func(Owner) int64 // see SetAccountLimit
}

// For returns the account of o: a child of b for the tenant, and a child of that for the user. Each can use its
// [FairShare]. Each also has a small minimum that applies even if b is full, so that a light user is not rejected
// because of memory that was replayed, replicated or admitted under a higher limit.
//
// The caller must keep the result for as long as it has charged anything to it. For returns b if b is nil or o is zero.
func (b *Budget) For(o Owner) *Budget {
	switch {
	case b == nil || o.Tenant == "":
		return b
	case o.User == "":
		return b.account(o.Tenant, o)
	}
	return b.account(o.Tenant, Owner{Tenant: o.Tenant}).account(o.User, o)
}

// SetAccountLimit replaces the limits of b's accounts, for a component that does its own admission. Call it before For.
// It does nothing if b is nil.
func (b *Budget) SetAccountLimit(limit func(Owner) int64) {
	if b != nil {
		b.accounts.limit = limit
	}
}

func (b *Budget) account(name string, o Owner) *Budget {
	b.accounts.mu.Lock()
	defer b.accounts.mu.Unlock()
	if a := b.accounts.byName[name].Value(); a != nil {
		return a
	}
	a := &Budget{parent: b, limit: Unlimited, owner: o}
	a.elastic = func(used int64) int64 { return max(FairShare(b.Available()+used), a.minimum()) }
	if limit := b.accounts.limit; limit != nil {
		a.accounts.limit, a.elastic = limit, func(int64) int64 { return limit(o) }
	}
	if b.accounts.byName == nil {
		b.accounts.byName = map[string]weak.Pointer[Budget]{}
	}
	b.accounts.byName[name] = weak.Make(a)
	// The runtime keeps a cleanup, and all that it refers to, until the account is unreachable. A parent can refer to its
	// accounts through the callbacks of its users, so a strong reference to it would keep both forever.
	parent := weak.Make(&b.accounts)
	runtime.AddCleanup(a, func(name string) {
		if siblings := parent.Value(); siblings != nil {
			siblings.prune(name)
		}
	}, name)
	return a
}

// prune forgets an account that has been garbage collected, unless a new one has replaced it.
func (as *accounts) prune(name string) {
	as.mu.Lock()
	defer as.mu.Unlock()
	if as.byName[name].Value() == nil {
		delete(as.byName, name)
	}
}

func (as *accounts) list() (all []*Budget) {
	as.mu.Lock()
	defer as.mu.Unlock()
	for _, p := range as.byName {
		if a := p.Value(); a != nil {
			all = append(all, a)
		}
	}
	return all
}

// Owner returns the owner of an account, or the zero Owner for any other budget.
func (b *Budget) Owner() Owner { return b.owner }

func (b *Budget) isAccount() bool { return b.owner.Tenant != "" }

// minimum returns the bytes that an account can always use: an equal part of its parent's minimum, with one part left
// for a newcomer. The minimums of n accounts that arrive one after another add up to less than ln(n+1) times the
// parent's.
func (b *Budget) minimum() int64 {
	if !b.isAccount() {
		return b.Guarantee() / minimumDivisor
	}
	parts := b.parent.activeAccounts.Load() + 1
	if b.Used() == 0 {
		parts++ // b is not counted yet
	}
	return b.parent.minimum() / max(parts, 2)
}

// countActive updates the parent's number of accounts that hold memory, after the usage of account b has changed.
func (b *Budget) countActive(before, after int64) {
	switch {
	case before == 0:
		b.parent.activeAccounts.Add(1)
	case after == 0:
		b.parent.activeAccounts.Add(-1)
	}
}

// Move transfers a charge of n bytes from b to another budget, even if that exceeds a limit. Either may be nil.
func (b *Budget) Move(to *Budget, n int64) {
	b.Release(n)
	to.Charge(n)
}
