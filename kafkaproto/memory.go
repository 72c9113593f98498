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
// While another request is waiting for memory, a client must send maxLowWaterBytes in each stall window, so it cannot
// keep its reservation by trickling bytes. The kernel may not wake the reader for less.
func newRequestPool(opts *Options) *budget.Pool {
	return budget.NewPool(opts.Memory.ShareOr(budget.KafkaRequests, opts.memoryBytes/2), budget.PoolOptions{
		TenantPercent: 75, Stall: stall.Policy{Window: opts.stallWindow, MinBytes: maxLowWaterBytes},
	})
}

// connMemory holds the accounts of a connection's caller. Authentication replaces them, so whatever is charged to one
// must remember it for the release.
type connMemory struct {
	responses, delayed *budget.Budget
}

func (c *conn) setOwner(o budget.Owner) {
	c.memory.Store(&connMemory{responses: c.srv.responseMemory.For(o), delayed: c.srv.delayedMemory.For(o)})
}

// acquireUpTo acquires at most want bytes from b without waiting and returns the amount. It takes at most a quarter
// of the available memory or minBytes, whichever is more, so that a few slow clients cannot exhaust the budget.
// It returns 0 if less than min(want, minBytes) is available. minBytes is lowered to half of a small limit.
func acquireUpTo(b *budget.Budget, want, minBytes int64) int64 {
	for {
		free := b.Available()
		least := min(want, minBytes, (free+b.Used())/2)
		n := min(want, max(free/4, least), free)
		if n < max(least, 1) {
			return 0
		}
		if b.TryAcquire(n) {
			return n
		}
	}
}

// responseMemoryLow reports whether less than an eighth of the caller's response memory is available.
func (c *conn) responseMemoryLow() bool {
	return c.memory.Load().responses.Low() || c.srv.responseMemory.Available() < 0
}

// connMemoryBytes estimates the memory of an idle connection, including its goroutine stack and any TLS buffers.
func (l *Listener) connMemoryBytes() int64 {
	if l.TLSConfig != nil {
		return 24 << 10
	}
	return 6 << 10
}

const (
	// fetchOpBytes is the estimated memory of a delayed fetch, excluding its partitions.
	fetchOpBytes = 1 << 10
	// maxUnchargedFetchBytes is the size up to which a connection's only request may wait without being charged.
	maxUnchargedFetchBytes = 16 << 10
	// unparkedFetchPause keeps a consumer from spinning when there is no memory to delay its fetch.
	unparkedFetchPause = 100 * time.Millisecond
)

// reserveDelayMemory charges a fetch that is about to wait to the budget for delayed requests. It releases the
// fetch's request memory, which would otherwise block other requests for up to max_wait_ms. A small fetch is exempt
// unless pipelined is set, meaning that the connection has other requests in flight. It returns false if the budget
// is full and the fetch must respond now. Only the connection's reader goroutine may call it.
func (f *fetchOp) reserveDelayMemory(pipelined bool) bool {
	bytes := int64(fetchOpBytes + len(f.parts)*fetchPartBytes + len(f.names))
	if !pipelined && bytes <= maxUnchargedFetchBytes {
		return true
	}
	if !f.accounts.delayed.TryAcquire(bytes) {
		f.conn.mute(min(time.Until(f.deadline), unparkedFetchPause))
		return false
	}
	f.delayedBytes = bytes
	f.srv.requestMemory.Release(&f.memory)
	return true
}

// maxTurnWait limits awaitTurn, during which the reader cannot notice that the client has disconnected.
const maxTurnWait = 5 * time.Second

// awaitTurn waits until all responses that precede s have been written. Like a waiting fetch, the request is charged to
// delayed instead of the request pool, and does not wait if that budget is full. The caller
// must release the returned number of bytes from delayed. Only the reader or its handler may call awaitTurn.
func (c *conn) awaitTurn(s *slot, delayed *budget.Budget) (charged int64) {
	mustWaitLocked := func() bool { return (c.slots.Front() != s || c.writing) && !c.closed.Load() }
	c.mu.Lock()
	mustWait := mustWaitLocked()
	c.mu.Unlock()
	if !mustWait {
		return 0
	}
	charged = c.in.memory.Bytes()
	if !delayed.TryAcquire(charged) {
		c.completeFetches() // the response would otherwise become outdated behind them
		return 0
	}
	c.srv.requestMemory.Release(&c.in.memory)
	expired := false // guarded by c.mu
	timer := time.AfterFunc(maxTurnWait, func() {
		c.completeFetches()
		c.mu.Lock()
		defer c.mu.Unlock()
		expired = true
		c.progress.Signal()
	})
	defer timer.Stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	for mustWaitLocked() && !expired {
		c.progress.Wait()
	}
	return charged
}
