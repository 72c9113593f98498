package budget

import (
	"cmp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"weak"
)

// minimumDivisor gives the part of a budget's guarantee that its accounts can use even if the budget is full.
const minimumDivisor = 8

// Owner identifies an account.
type Owner struct {
	Tenant string
	// User is the result of [User] or [Object]. It is empty for anonymous clients and for state whose user is not known,
	// which are charged to the tenant directly.
	User string
	// Within, if User is an object, optionally names the account that contains it instead of SharedObjects.
	Within string
}

// ObjectKind is a type of object that has an account of its own.
type ObjectKind string

// The kinds of objects.
const (
	GroupObject  ObjectKind = "group"
	QueueObject  ObjectKind = "queue"
	StreamObject ObjectKind = "stream"
	CacheObject  ObjectKind = "cache"
)

// SharedObjects is the Owner.User of the account that contains those of a tenant's objects by default.
const SharedObjects = "shared objects"

func (o Owner) isObject() bool {
	kind, _, found := strings.Cut(o.User, " ")
	return found && slices.Contains([]ObjectKind{GroupObject, QueueObject, StreamObject, CacheObject}, ObjectKind(kind))
}

// User returns the Owner.User for a principal. That is its name, with a prefix if it contains a space. The names of all
// other accounts contain a space and have another prefix, so no choice of name gives a user one of them.
func User(name string) string {
	if strings.Contains(name, " ") {
		return "user " + name
	}
	return name
}

// Object returns the Owner.User for state that belongs to an object instead of one user, such as the keys of a cache.
func Object(kind ObjectKind, name string) string { return string(kind) + " " + name }

// Caches returns the Owner.Within for the caches that have the given namespace and creator. Any number of users write to a
// cache, but the caches that one user can reach usually have one of these in common.
func Caches(namespace, creator string) string {
	if creator == "" {
		return "caches in " + namespace
	}
	return "caches in " + namespace + " of " + creator
}

// Claim returns the Owner.User that an object is charged to once user has added to it, given the current one. An object
// that several users share gets an account of its own, so that neither can use it to exhaust the account of the other.
func Claim(current, user string, kind ObjectKind, name string) string {
	const maxNameBytes = 255 // the name appears in logs and reports
	switch {
	case user == "" || user == current:
		return current
	case current == "":
		return user
	default:
		return Object(kind, name[:min(len(name), maxNameBytes)])
	}
}

// accounts holds the accounts within a budget or within a tenant's account.
type accounts struct {
	mu sync.Mutex
	// An account exists while anything refers to it, so its users need not count references, and a client cannot leave
	// accounts behind by signing in under many names.
	byName map[string]weak.Pointer[Budget]
	limit  func(Owner) int64 // see SetAccountLimit
}

// For returns the account of o: a child of b for the tenant, and a child of that for the user. Each can use half of what
// the others leave free. Each also has a small minimum that applies even if b is full, so that a light user is not
// rejected because of memory that was replayed, replicated or admitted under a higher limit.
//
// The accounts of objects are within that of one user, so that many objects get no more than one user. Each can use three
// quarters of what the others leave free.
//
// The caller must keep the result for as long as it has charged anything to it. For returns b if b is nil or o is zero.
func (b *Budget) For(o Owner) *Budget {
	switch {
	case b == nil || o.Tenant == "":
		return b
	case o.User == "":
		return b.account(o.Tenant, o)
	}
	parent := b.account(o.Tenant, Owner{Tenant: o.Tenant})
	if o.isObject() {
		user := cmp.Or(o.Within, SharedObjects)
		parent = parent.account(user, Owner{Tenant: o.Tenant, User: user})
	}
	return parent.account(o.User, o)
}

// SetAccountLimit replaces the limits of b's accounts, for a component that has its own rule. Call it before For. It
// does nothing if b is nil.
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
	quarters := int64(2)
	if o.isObject() {
		quarters = 3
	}
	// Rounding up matters if b counts objects: an account can have the last one.
	a.elastic = func(used int64) int64 { return max(((b.Available()+used)*quarters+3)/4, a.minimum()) }
	if limit := b.accounts.limit; limit != nil {
		a.accounts.limit, a.elastic = limit, func(int64) int64 { return limit(o) }
	}
	if b.accounts.byName == nil {
		b.accounts.byName = map[string]weak.Pointer[Budget]{}
	}
	b.accounts.byName[name] = weak.Make(a)
	runtime.AddCleanup(a, b.accounts.prune, name)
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

func (b *Budget) isAccount() bool { return b.owner.Tenant != "" }

// minimum returns the bytes that an account can always use: an equal part of its parent's minimum, with one part left
// for a newcomer. The minimums of n accounts that arrive one after another add up to less than ln(n+1) times the parent's.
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
