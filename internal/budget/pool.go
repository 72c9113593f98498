package budget

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/list"
	"github.com/felixlog/felix/internal/stall"
)

// PoolOptions configures a Pool.
type PoolOptions struct {
	// TenantPercent and ConnPercent limit the reservations of one tenant and of one connection to a percentage of the
	// budget's current limit. One user gets TenantPercent of its tenant's limit. Zero means no limit.
	TenantPercent, ConnPercent int64
	// Stall decides when a reservation's client has stalled. It applies only while the reservation keeps another
	// waiting.
	Stall stall.Policy
}

// Pool grants reservations from a budget and makes callers wait while the budget is exhausted. It is safe for
// concurrent use.
//
// Reservations grow as data arrives, so they could deadlock by each holding some memory and waiting for more. To
// prevent that, the oldest reservation of a connection, a user, a tenant and the pool is exempt from the corresponding
// limit. Each limit can therefore be exceeded by one reservation.
//
// Among waiters, the tenant that holds the least memory goes first, and within it the user and then the
// connection that hold the least. Ties are served in arrival order, except that a connection that stalls
// loses its place, and so does a user that has had its turn.
type Pool struct {
	budget *Budget
	opts   PoolOptions

	mu           sync.Mutex // guards the fields below and the unexported fields of every Reservation
	byTenant     map[string]int64
	byUser       map[Owner]int64
	byConn       map[uint64]int64
	holders      list.List[Reservation] // oldest first
	waiters      list.List[Reservation] // in arrival order
	checkPending bool                   // checkStalls is scheduled
}

// Reservation is the memory that one request or response holds in a Pool. One goroutine at a time may pass it to the
// pool's methods. Set Owner, Conn and OnStall only while it is empty. It can be reused after Release.
type Reservation struct {
	Owner
	Conn uint64
	// OnStall asks the owner to release the reservation, for example by closing the connection. It is called at most
	// once until Release and never after Release returns. It runs under the pool's lock, so it must not block or call
	// the pool.
	OnStall func()
	// Transferring is true while the owner is waiting for its client to send or receive, and can therefore stall.
	Transferring atomic.Bool
	// Throttled is true while the owner is waiting for its quota. That counts as a stall, unless only its own user waits
	// for the memory.
	Throttled atomic.Bool
	// Progress counts the bytes that the client has sent or received. It must not decrease.
	Progress atomic.Int64

	held, wanted           int64
	granted                chan struct{} // closed when wanted has been added to held
	detector               stall.Detector
	revoked                bool
	holderNode, waiterNode list.Node[Reservation]
}

// Bytes returns the size of the reservation. Only its owner may call it.
func (r *Reservation) Bytes() int64 { return r.held }

// NewPool returns a pool that charges b.
func NewPool(b *Budget, opts PoolOptions) *Pool {
	return &Pool{
		budget: b, opts: opts, byTenant: map[string]int64{}, byUser: map[Owner]int64{}, byConn: map[uint64]int64{},
	}
}

// Used returns the total size of all reservations in bytes.
func (p *Pool) Used() int64 { return p.budget.Used() }

// Waiting returns the number of Acquire calls that are blocked.
func (p *Pool) Waiting() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.waiters.Len()
}

// TryAcquire grows r by n bytes if that is possible without waiting or overtaking a waiter, and reports whether it did.
func (p *Pool) TryAcquire(r *Reservation, n int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiters.Len() > 0 || !p.fitsSharesLocked(r, n) || !p.fitsBudgetLocked(r, n) {
		return false
	}
	p.addLocked(r, n)
	return true
}

// Acquire grows r by n bytes, waiting if necessary. If ctx is done first, it returns the cause and leaves r unchanged.
func (p *Pool) Acquire(ctx context.Context, r *Reservation, n int64) error {
	if p.TryAcquire(r, n) {
		return nil
	}
	p.mu.Lock()
	r.wanted, r.granted = n, make(chan struct{})
	p.waiters.PushBack(r, &r.waiterNode)
	p.grantLocked()
	p.scheduleCheckLocked()
	p.mu.Unlock()

	select {
	case <-r.granted:
		return nil
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.waiters.Remove(&r.waiterNode) {
		return nil // granted concurrently with the cancellation
	}
	p.grantLocked()
	return context.Cause(ctx)
}

// Resize sets the size of r to n bytes without waiting, even if that exceeds a limit. Use it to correct an estimate
// once the real size of a buffer is known.
func (p *Pool) Resize(r *Reservation, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addLocked(r, n-r.held)
	if n == 0 && p.byUser[r.Owner] == 0 {
		// Users that hold nothing are served in arrival order. Requeue this user's waiters, or a long queue of them would
		// be served before the first waiter of any other user.
		p.requeueLocked(func(w *Reservation) bool { return w.Owner == r.Owner })
	}
	p.grantLocked()
}

// Release returns all of r's memory to the pool. It does nothing if r is empty.
func (p *Pool) Release(r *Reservation) {
	if r.held != 0 {
		p.Resize(r, 0)
	}
}

// addLocked changes the size of r by n bytes, which may be negative.
func (p *Pool) addLocked(r *Reservation, n int64) {
	r.held += n
	p.budget.Charge(n)
	addUsage(p.byTenant, r.Tenant, n)
	addUsage(p.byUser, r.Owner, n)
	addUsage(p.byConn, r.Conn, n)
	if r.held == 0 {
		p.holders.Remove(&r.holderNode)
		r.detector, r.revoked = stall.Detector{}, false
	} else if !r.holderNode.Linked() {
		p.holders.PushBack(r, &r.holderNode)
	}
}

func addUsage[K comparable](usage map[K]int64, key K, n int64) {
	if usage[key] += n; usage[key] == 0 {
		delete(usage, key)
	}
}

func (p *Pool) fitsBudgetLocked(r *Reservation, n int64) bool {
	return n <= p.budget.Available() || p.isOldestLocked(r, func(*Reservation) bool { return true })
}

// fitsSharesLocked reports whether n more bytes fit within the limits of r's connection, user and tenant.
func (p *Pool) fitsSharesLocked(r *Reservation, n int64) bool {
	return p.fitsConnLocked(r, n) && p.fitsUserLocked(r, n) && p.fitsTenantLocked(r, n)
}

func (p *Pool) fitsTenantLocked(r *Reservation, n int64) bool {
	return p.opts.TenantPercent == 0 || p.byTenant[r.Tenant]+n <= p.budget.Limit()*p.opts.TenantPercent/100 ||
		p.isOldestLocked(r, func(h *Reservation) bool { return h.Tenant == r.Tenant })
}

func (p *Pool) fitsUserLocked(r *Reservation, n int64) bool {
	percent := p.opts.TenantPercent * p.opts.TenantPercent / 100
	return percent == 0 || r.User == "" || p.byUser[r.Owner]+n <= p.budget.Limit()*percent/100 ||
		p.isOldestLocked(r, func(h *Reservation) bool { return h.Owner == r.Owner })
}

func (p *Pool) fitsConnLocked(r *Reservation, n int64) bool {
	return p.opts.ConnPercent == 0 || p.byConn[r.Conn]+n <= p.budget.Limit()*p.opts.ConnPercent/100 ||
		p.isOldestLocked(r, func(h *Reservation) bool { return h.Conn == r.Conn })
}

// isOldestLocked reports whether no holder that matches inScope is older than r.
func (p *Pool) isOldestLocked(r *Reservation, inScope func(*Reservation) bool) bool {
	for h := range p.holders.All() {
		if inScope(h) {
			return h == r
		}
	}
	return true
}

// grantLocked serves waiters until the next one does not fit. Smaller requests do not overtake that waiter, because
// they could starve it.
func (p *Pool) grantLocked() {
	for p.waiters.Len() > 0 {
		r := p.nextWaiterLocked()
		if r == nil || !p.fitsBudgetLocked(r, r.wanted) {
			return
		}
		p.waiters.Remove(&r.waiterNode)
		p.addLocked(r, r.wanted)
		close(r.granted)
	}
}

// nextWaiterLocked returns the waiter to serve next, or nil if all are blocked by the limit of their tenant, user or
// connection.
func (p *Pool) nextWaiterLocked() (next *Reservation) {
	if oldest := p.holders.Front(); oldest != nil && oldest.waiterNode.Linked() {
		return oldest
	}
	blockedTenants, blockedUsers, blockedConns := map[string]bool{}, map[Owner]bool{}, map[uint64]bool{}
	for r := range p.waiters.All() {
		switch {
		case r.held == 0 && (blockedTenants[r.Tenant] || blockedUsers[r.Owner] || blockedConns[r.Conn]):
			// A new reservation queues after an earlier one that waits for the same share. A growing one must not,
			// because the earlier one may be waiting for its memory.
		case !p.fitsConnLocked(r, r.wanted):
			blockedConns[r.Conn] = true
		case !p.fitsUserLocked(r, r.wanted):
			blockedUsers[r.Owner] = true
		case next == nil || p.holdsLessLocked(r, next):
			if p.fitsTenantLocked(r, r.wanted) {
				next = r
			} else {
				blockedTenants[r.Tenant] = true
			}
		}
	}
	return next
}

// holdsLessLocked reports whether a's tenant has reserved fewer bytes than b's. Within one tenant it compares their
// users, and within one user their connections.
func (p *Pool) holdsLessLocked(a, b *Reservation) bool {
	if a.Tenant != b.Tenant {
		return p.byTenant[a.Tenant] < p.byTenant[b.Tenant]
	}
	if a.User != b.User {
		return p.byUser[a.Owner] < p.byUser[b.Owner]
	}
	return p.byConn[a.Conn] < p.byConn[b.Conn]
}

// scheduleCheckLocked schedules a check for stalled reservations if there are waiters and no check is pending.
func (p *Pool) scheduleCheckLocked() {
	if !p.checkPending && p.waiters.Len() > 0 {
		p.checkPending = true
		time.AfterFunc(p.opts.Stall.PollInterval(), p.checkStalls)
	}
}

// checkStalls revokes the reservations of stalled clients. It reschedules itself while there are waiters.
func (p *Pool) checkStalls() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.checkPending = false
	p.grantLocked() // another component may have released memory
	now, needed := time.Now(), p.neededMemoryLocked()
	for r := range p.holders.All() {
		if r.waiterNode.Linked() || !needed.mayRevoke(r) {
			r.detector.Reset()
		} else if !r.revoked && r.detector.Stalled(p.opts.Stall, now, r.Progress.Load()) {
			r.revoked = true
			r.OnStall()
			// Its other requests will probably stall too, and the other connections would wait for each of them in turn.
			p.requeueLocked(func(w *Reservation) bool { return w.Conn == r.Conn && w.Owner == r.Owner })
		}
	}
	p.scheduleCheckLocked()
}

// poolLimit identifies the limit of a connection, a user or a tenant. The zero value is the limit of the whole pool.
type poolLimit struct {
	kind  limitKind
	owner Owner
	conn  uint64
}

type limitKind int

const (
	tenantLimit limitKind = iota + 1
	userLimit
	connLimit
)

// neededMemory maps each limit that blocks a waiter to the owners of those waiters.
type neededMemory map[poolLimit]map[Owner]bool

// limits returns the limits that r counts against, from the narrowest to the widest.
func (r *Reservation) limits() [4]poolLimit {
	return [4]poolLimit{
		{kind: connLimit, conn: r.Conn},
		{kind: userLimit, owner: r.Owner},
		{kind: tenantLimit, owner: Owner{Tenant: r.Tenant}},
		{},
	}
}

// neededMemoryLocked records the narrowest limit that blocks each waiter. A user that waits only for its own share
// therefore cannot cause the revocation of other users' reservations.
func (p *Pool) neededMemoryLocked() neededMemory {
	needed := neededMemory{}
	checks := [4]func(*Reservation, int64) bool{p.fitsConnLocked, p.fitsUserLocked, p.fitsTenantLocked, p.fitsBudgetLocked}
	var queued []*Reservation
	for r := range p.waiters.All() {
		i := slices.IndexFunc(checks[:], func(fits func(*Reservation, int64) bool) bool { return !fits(r, r.wanted) })
		if i < 0 {
			queued = append(queued, r)
			continue
		}
		limit := r.limits()[i]
		if needed[limit] == nil {
			needed[limit] = map[Owner]bool{}
		}
		needed[limit][r.Owner] = true
	}
	// A waiter that fits is queued after one that does not, so the same limit blocks it.
	for _, r := range queued {
		for _, limit := range r.limits() {
			if owners := needed[limit]; owners != nil {
				owners[r.Owner] = true
			}
		}
	}
	return needed
}

// mayRevoke reports whether the holder h blocks a waiter while it waits for its client or its quota.
func (needed neededMemory) mayRevoke(h *Reservation) bool {
	for _, limit := range h.limits() {
		owners := needed[limit]
		// Anonymous clients share an owner, although they may have different quotas.
		onlyOwnUser := len(owners) == 1 && owners[h.Owner] && h.User != ""
		if len(owners) > 0 && (h.Transferring.Load() || h.Throttled.Load() && !onlyOwnUser) {
			return true
		}
	}
	return false
}

// requeueLocked moves the selected waiters to the back, unless they hold memory.
func (p *Pool) requeueLocked(selected func(*Reservation) bool) {
	for _, r := range slices.Collect(p.waiters.All()) {
		if r.held == 0 && selected(r) {
			p.waiters.MoveToBack(&r.waiterNode)
		}
	}
}
