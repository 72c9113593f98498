package budget

import "sync/atomic"

// Unlimited is a limit that is never reached. Multiples of it up to 100 do not overflow.
const Unlimited = 1 << 56

// Budget is a byte counter with a limit. The limit is either fixed or elastic, which means that it depends on how much
// memory other budgets use. A Budget is safe for concurrent use.
type Budget struct {
	parent   *Budget
	limit    int64                  // the fixed limit; for an elastic budget, only an input to Guarantee
	elastic  func(used int64) int64 // returns the current limit, which accounts for the ancestors; nil if it is fixed
	reserved int64                  // usage up to this amount is not charged to parent
	node     *Node                  // nil unless this is a share
	owner    Owner                  // zero unless this is an account

	used   atomic.Int64
	denied atomic.Int64

	accounts       accounts
	activeAccounts atomic.Int64 // accounts whose usage is not zero
}

// New returns a root budget with a fixed limit in bytes.
func New(limit int64) *Budget { return &Budget{limit: limit} }

// Child returns a budget with a fixed limit in bytes whose usage also counts against b. The limits of b's children may
// add up to more than b's limit. If b is nil, Child returns a root budget.
func (b *Budget) Child(limit int64) *Budget { return &Budget{parent: b, limit: limit} }

// Fraction returns an elastic child of b that can use the given percentage of the memory that b's other users leave
// free (a dynamic threshold).
func (b *Budget) Fraction(percent int64) *Budget {
	limit := func(used int64) int64 { return max(b.Available()+used, 0) * percent / 100 }
	return &Budget{parent: b, limit: Unlimited, elastic: limit}
}

// Limit returns the current limit in bytes. An elastic limit changes with the load and can fall below Used, so do not
// store it.
func (b *Budget) Limit() int64 {
	if b.elastic != nil {
		return b.elastic(b.Used())
	}
	return b.limit
}

// Guarantee returns the bytes guaranteed to the share that b belongs to, or the smallest fixed limit of b and its
// ancestors if that is less. It is constant, so use it to derive sizes that must not depend on the load.
func (b *Budget) Guarantee() int64 {
	if b.parent == nil {
		return b.limit
	}
	return min(b.limit, b.parent.Guarantee())
}

// Used returns the bytes charged to b and its descendants.
func (b *Budget) Used() int64 { return b.used.Load() }

// Available returns how many more bytes fit in b and all its ancestors. It is negative if one is over its limit.
func (b *Budget) Available() int64 {
	used := b.Used()
	switch {
	case b.elastic != nil:
		return b.elastic(used) - used
	case b.parent != nil:
		return min(b.limit-used, b.parent.Available())
	default:
		return b.limit - used
	}
}

// Low reports whether less than an eighth of the limit is available.
func (b *Budget) Low() bool { return b != nil && b.Available() < b.Limit()/8 }

// TryAcquire charges n bytes if they are available, and reports whether it did.
func (b *Budget) TryAcquire(n int64) bool {
	// The first check keeps a hopeless attempt from evicting memory. The second detects concurrent attempts.
	if n <= b.Available() {
		b.Charge(n)
		if b.Available() >= 0 {
			return true
		}
		b.Release(n)
	}
	b.Reject()
	return false
}

// Admit reports whether usage may grow by n bytes, without charging them. It always admits n <= 0, so that a full
// component can still update and delete its state. A nil budget admits everything.
func (b *Budget) Admit(n int64) bool {
	if b == nil || n <= 0 || n <= b.Available() {
		return true
	}
	b.Reject()
	return false
}

// Denied returns how many calls to TryAcquire and Admit have failed, on b and its descendants.
func (b *Budget) Denied() int64 { return b.denied.Load() }

// Charge adds n bytes even if that exceeds a limit. Use it for memory that is already allocated or that must not be
// rejected, as in replay and replication. It never blocks, and does nothing if b is nil.
func (b *Budget) Charge(n int64) {
	for ; b != nil && n != 0; b = b.parent {
		used := b.used.Add(n)
		if b.node != nil && n > 0 {
			b.node.checkPressure()
		}
		if b.isAccount() {
			b.countActive(used-n, used)
		}
		if b.reserved > 0 {
			n = max(used-b.reserved, 0) - max(used-n-b.reserved, 0)
		}
	}
}

// Release returns n bytes that were acquired or charged.
func (b *Budget) Release(n int64) { b.Charge(-n) }

// OnPressure registers a function that evicts memory until b.Available is no longer negative. Every owner of evictable
// memory must register one, because its limit can fall while it is idle. [Node.Reclaim] calls evict without holding a
// lock, also when b is within its limit and after its owner has closed. OnPressure does nothing if b is nil or does
// not belong to a Node.
func (b *Budget) OnPressure(evict func()) {
	for ; b != nil; b = b.parent {
		if b.node != nil {
			b.node.addEvictor(evict)
		}
	}
}
