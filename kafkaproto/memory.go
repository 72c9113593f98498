package kafkaproto

import (
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/stall"
)

// defaultStallWindow is how long a slow client may hold memory that other clients need.
const defaultStallWindow = 5 * time.Second

// newRequestPool returns the pool that request buffers are charged to.
//
// Connections never report progress to the pool. While another request is waiting for memory, a request must therefore
// arrive completely within one stall window, and a client cannot keep its reservation by trickling bytes.
func newRequestPool(opts *Options) *budget.Pool {
	return budget.NewPool(opts.Memory.Child(opts.MemoryBudgetBytes/2), budget.PoolOptions{
		Stall: stall.Policy{Window: opts.stallWindow, MinBytes: 1},
	})
}

// acquireUpTo acquires at most want bytes from b without waiting and returns the amount. It takes at most a quarter
// of the available memory or minBytes, whichever is more, so that a few slow clients cannot exhaust the budget.
// It returns 0 if less than min(want, minBytes) is available.
func acquireUpTo(b *budget.Budget, want, minBytes int64) int64 {
	for {
		free := b.Available()
		n := min(want, max(free/4, minBytes), free)
		if n < min(want, minBytes) {
			return 0
		}
		if b.TryAcquire(n) {
			return n
		}
	}
}

// responseMemoryLow reports whether less than an eighth of the response budget is available.
func (s *Server) responseMemoryLow() bool {
	return s.responseMemory.Available() < s.responseMemory.Limit()/8
}
