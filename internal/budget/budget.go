package budget

import "sync/atomic"

// Unlimited is a limit that is never reached. Small multiples of it do not overflow.
const Unlimited = 1 << 56

// Budget is a byte counter with a limit. It is safe for concurrent use.
type Budget struct {
	parent *Budget
	limit  int64
	used   atomic.Int64
	denied atomic.Int64
}

// New returns a root budget of limit bytes.
func New(limit int64) *Budget { return &Budget{limit: limit} }

// Child returns a budget of limit bytes whose usage also counts against b. The limits of b's children may add up to
// more than b's limit. If b is nil, Child returns a root budget.
func (b *Budget) Child(limit int64) *Budget { return &Budget{parent: b, limit: limit} }

// Limit returns the limit in bytes.
func (b *Budget) Limit() int64 { return b.limit }

// Used returns the bytes charged to b and its descendants.
func (b *Budget) Used() int64 { return b.used.Load() }

// Available returns how many more bytes fit in b and all its ancestors. It is negative if one is over its limit.
func (b *Budget) Available() int64 {
	n := b.limit - b.used.Load()
	if b.parent != nil {
		n = min(n, b.parent.Available())
	}
	return n
}

// TryAcquire charges n bytes if they fit in b and all its ancestors, and reports whether it did.
func (b *Budget) TryAcquire(n int64) bool {
	if b.used.Add(n) <= b.limit && (b.parent == nil || b.parent.TryAcquire(n)) {
		return true
	}
	b.used.Add(-n)
	b.denied.Add(1)
	return false
}

// Admit reports whether usage may grow by n bytes, without charging them. It always admits n <= 0, so that a full
// component can still update and delete its state. A nil budget admits everything.
func (b *Budget) Admit(n int64) bool {
	if b == nil || n <= 0 || n <= b.Available() {
		return true
	}
	b.denied.Add(1)
	return false
}

// Denied returns how many calls to TryAcquire and Admit have failed.
func (b *Budget) Denied() int64 { return b.denied.Load() }

// Charge adds n bytes even if that exceeds a limit. Use it for memory that is already allocated. It does nothing
// if b is nil.
func (b *Budget) Charge(n int64) {
	for ; b != nil; b = b.parent {
		b.used.Add(n)
	}
}

// Release returns n bytes that were acquired or charged.
func (b *Budget) Release(n int64) { b.Charge(-n) }
