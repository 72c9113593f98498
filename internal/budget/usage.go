package budget

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// RejectionWindow is how long a rejection is reported, and the least time between two notifications about one account.
	RejectionWindow = time.Minute
	// maxRejectedAccounts limits the accounts whose rejections are remembered.
	maxRejectedAccounts = 64
)

// Usage describes one account of a component. A tenant's account includes those of its users.
type Usage struct {
	Component Component
	Owner
	UsedBytes, LimitBytes int64
	// Rejected is true if the account could not grow within the last RejectionWindow, and has not shrunk to less than
	// half of its size since.
	Rejected bool
}

type accountKey struct {
	component Component
	owner     Owner
}

type rejection struct {
	account        *Budget
	usedBytes      int64
	last, notified time.Time
}

// rejections remembers the accounts that recently failed to grow.
type rejections struct {
	mu     sync.Mutex
	recent map[accountKey]rejection
	notify func(Usage)
}

// rejectsClients reports whether a client gets an error if c is at its limit. The others wait, evict or degrade.
func (c Component) rejectsClients() bool {
	s := components[c].share
	return s == state || s == metadata || c == KafkaConnections || c == NativeConnections
}

// OnRejection sets a function that is called when an account cannot grow, at most once per RejectionWindow for each
// account. It runs on the rejected request's goroutine, which may hold any lock, so it must not block.
func (n *Node) OnRejection(notify func(Usage)) {
	n.rejections.mu.Lock()
	defer n.rejections.mu.Unlock()
	n.rejections.notify = notify
}

// Reject records that b could not grow. TryAcquire and Admit call it. Call it directly for a related limit, such as one
// on the number of objects. It does nothing if b is nil.
func (b *Budget) Reject() {
	var account *Budget
	for ; b != nil; b = b.parent {
		b.denied.Add(1)
		if account == nil && b.isAccount() {
			account = b
		}
		if b.parent != nil && b.parent.node != nil {
			b.parent.node.recordRejection(b, cmp.Or(account, b))
			return
		}
	}
}

func (n *Node) recordRejection(component, account *Budget) {
	key := accountKey{Component(slices.Index(n.components[:], component)), account.owner}
	if !key.component.rejectsClients() {
		return
	}
	rs, now := &n.rejections, time.Now()
	rs.mu.Lock()
	r, known := rs.recent[key]
	if !known {
		maps.DeleteFunc(rs.recent, func(_ accountKey, r rejection) bool { return now.Sub(r.last) >= RejectionWindow })
	}
	var notify func(Usage)
	if known || len(rs.recent) < maxRejectedAccounts {
		if now.Sub(r.notified) >= RejectionWindow {
			r.notified, notify = now, rs.notify
		}
		r.account, r.usedBytes, r.last = account, account.Used(), now
		rs.recent[key] = r
	}
	rs.mu.Unlock()
	if notify != nil {
		notify(account.usage(key.component, true))
	}
}

func (b *Budget) usage(c Component, rejected bool) Usage {
	return Usage{Component: c, Owner: b.owner, UsedBytes: b.Used(), LimitBytes: b.Limit(), Rejected: rejected}
}

// Rejections returns the accounts for which Usage.Rejected is true, largest first.
func (n *Node) Rejections() (list []Usage) {
	n.rejections.mu.Lock()
	defer n.rejections.mu.Unlock()
	for key, r := range n.rejections.recent {
		if time.Since(r.last) < RejectionWindow && r.account.Used() >= r.usedBytes/2 {
			list = append(list, r.account.usage(key.component, true))
		}
	}
	slices.SortFunc(list, compareUsage)
	return list
}

// Usage returns the accounts that were rejected, and then the others that hold memory, largest first.
func (n *Node) Usage() []Usage {
	rejected := n.Rejections()
	var others []Usage
	var add func(Component, *Budget)
	add = func(c Component, a *Budget) {
		listed := slices.ContainsFunc(rejected, func(u Usage) bool { return u.Component == c && u.Owner == a.owner })
		if a.Used() > 0 && !listed {
			others = append(others, a.usage(c, false))
		}
		for _, within := range a.accounts.list() {
			add(c, within)
		}
	}
	for c := range NumComponents {
		for _, tenant := range n.components[c].accounts.list() {
			add(c, tenant)
		}
	}
	slices.SortFunc(others, compareUsage)
	return append(rejected, others...)
}

func compareUsage(a, b Usage) int {
	return cmp.Or(cmp.Compare(b.UsedBytes, a.UsedBytes), cmp.Compare(a.Component, b.Component),
		cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.User, b.User))
}
