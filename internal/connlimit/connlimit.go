package connlimit

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/list"
)

// Errors returned by [Limiter.Acquire].
var (
	ErrTotalLimit = errors.New("too many connections")
	ErrPerIPLimit = errors.New("too many connections from one IP address")
)

const (
	// gracePeriod is how long a new connection is safe from addresses that have about as many unauthenticated ones as its
	// own. Without it, the clients of a burst would evict each other before any had authenticated.
	gracePeriod = time.Second
	// graceMargin is how many more an address must have to lose that protection. One client may open a few at once.
	graceMargin = 4
	// evictionSample limits the addresses that one eviction compares.
	evictionSample = 16
)

// Options configures a Limiter.
type Options struct {
	Max      int // maximum number of open connections
	MaxPerIP int // maximum from one IP address; 0 means no limit
	// ExemptLoopback exempts loopback addresses from MaxPerIP, because a local proxy connects for many clients.
	ExemptLoopback bool
	// Memory, if set, is charged for each connection. Unauthenticated ones may use half of what the others leave.
	Memory *budget.Budget
}

// Limiter counts open connections. It is safe for concurrent use.
type Limiter struct {
	opts Options

	mu           sync.Mutex
	protected    *budget.Budget // counts the connections that cannot be evicted
	byIP         map[netip.Addr]*address
	pending      map[netip.Addr]*list.List[Slot] // unauthenticated connections by Source, oldest first; none is empty
	pendingCount int
	pendingBytes int64
}

// address counts the connections from one IP address, which several users may share.
type address struct {
	open      int
	protected *budget.Budget // nil if the address has no limit
	// excess holds the connections that are within their user's share of the total, but not of this address. Only a new
	// connection from this address can evict them.
	excess list.List[Slot]
}

// Slot is one connection's share of the limits. Its methods may be called repeatedly, concurrently and on nil.
type Slot struct {
	limiter *Limiter
	ip      netip.Addr
	bytes   int64
	opened  time.Time
	evict   func()

	authenticated atomic.Bool     // spares later calls of MarkAuthenticated the lock
	node          list.Node[Slot] // guarded by limiter.mu: in Limiter.pending
	excessNode    list.Node[Slot] // guarded by limiter.mu: in address.excess
	released      bool            // guarded by limiter.mu
	owner         budget.Owner    // guarded by limiter.mu
	// Guarded by limiter.mu: the budgets that are charged for the slot, and the account that could not hold it, if any.
	count, fromIP, memory, overShare *budget.Budget
}

// New returns a limiter with no open connections.
func New(opts Options) *Limiter {
	return &Limiter{
		opts: opts, protected: budget.New(int64(opts.Max)),
		byIP: map[netip.Addr]*address{}, pending: map[netip.Addr]*list.List[Slot]{},
	}
}

// Acquire counts a new, unauthenticated connection from ip that needs the given memory. At a limit it evicts other
// unauthenticated connections, or returns ErrPerIPLimit or ErrTotalLimit.
//
// A later Acquire calls evict, at most once, if it takes the slot. evict must close the connection without blocking.
func (l *Limiter) Acquire(ip netip.Addr, bytes int64, evict func()) (*Slot, error) {
	s, evicted, err := l.acquire(ip, bytes, evict)
	for _, victim := range evicted {
		victim.overShare.Reject() // immutable, now that the slot is released
		victim.evict()
	}
	return s, err
}

// acquire implements Acquire. It returns the slots that it has released, whose callbacks must run without the lock.
func (l *Limiter) acquire(ip netip.Addr, bytes int64, evict func()) (_ *Slot, evicted []*Slot, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		victim, err := l.admitLocked(ip, bytes)
		switch {
		case err == nil:
			return l.addLocked(ip, bytes, evict), evicted, nil
		case victim == nil:
			return nil, evicted, err
		}
		// A user that was over its share may have closed other connections since.
		protected := victim.owner.Tenant != "" && victim.protectLocked()
		if !protected {
			victim.releaseLocked()
			evicted = append(evicted, victim)
		}
	}
}

func (l *Limiter) isLimited(ip netip.Addr) bool {
	return l.opts.MaxPerIP > 0 && (!l.opts.ExemptLoopback || !ip.IsLoopback())
}

// addLocked counts a connection whose memory has been charged.
func (l *Limiter) addLocked(ip netip.Addr, bytes int64, evict func()) *Slot {
	s := &Slot{limiter: l, ip: ip, bytes: bytes, opened: time.Now(), evict: evict, memory: l.opts.Memory}
	own, addr := cmp.Or(l.pending[Source(ip)], new(list.List[Slot])), cmp.Or(l.byIP[ip], new(address))
	own.PushBack(s, &s.node)
	if addr.open++; addr.open == 1 && l.isLimited(ip) {
		addr.protected = budget.New(int64(l.opts.MaxPerIP))
	}
	l.pending[Source(ip)], l.byIP[ip] = own, addr
	l.pendingCount, l.pendingBytes = l.pendingCount+1, l.pendingBytes+bytes
	return s
}

// admitLocked charges the memory of a new connection. At a limit it returns the limit's error instead, with the
// connection to evict if there is one.
func (l *Limiter) admitLocked(ip netip.Addr, bytes int64) (victim *Slot, err error) {
	own := cmp.Or(l.pending[Source(ip)], new(list.List[Slot]))
	from, addr := own, cmp.Or(l.byIP[ip], new(address))
	switch {
	case l.isLimited(ip) && addr.open >= l.opts.MaxPerIP:
		victim, err = own.Front(), ErrPerIPLimit
		for victim != nil && victim.ip != ip {
			victim = victim.node.Next()
		}
		if excess := addr.excess.Front(); excess != nil && (victim == nil || excess.opened.Before(victim.opened)) {
			victim = excess
		}
	case l.openLocked() >= l.opts.Max || !l.chargeLocked(bytes):
		from = cmp.Or(l.heaviestLocked(), own)
		victim, err = from.Front(), ErrTotalLimit
	}
	if victim == nil {
		return nil, err
	}
	// A user's connection needs no more time to authenticate. The user could otherwise lock out the others at its address by
	// opening connections quickly.
	isNew := victim.owner.User == "" && time.Since(victim.opened) < gracePeriod
	if isNew && from.Len() <= own.Len()+graceMargin {
		return nil, err
	}
	return victim, err
}

// chargeLocked acquires the memory for a connection. Authenticated clients need the same budget for their streams.
func (l *Limiter) chargeLocked(bytes int64) bool {
	m := l.opts.Memory
	return m == nil || l.pendingBytes <= max(m.Available()-bytes, 0) && m.TryAcquire(bytes)
}

// heaviestLocked returns the longest list of unauthenticated connections in a random sample, or nil if there is none.
// Of equally long lists, it returns the one with the oldest connection.
func (l *Limiter) heaviestLocked() (heaviest *list.List[Slot]) {
	compared := 0
	for _, slots := range l.pending {
		if heaviest == nil || slots.Len() > heaviest.Len() ||
			slots.Len() == heaviest.Len() && slots.Front().opened.Before(heaviest.Front().opened) {
			heaviest = slots
		}
		if compared++; compared == evictionSample {
			break
		}
	}
	return heaviest
}

// Open returns the number of open connections.
func (l *Limiter) Open() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.openLocked()
}

func (l *Limiter) openLocked() int { return int(l.protected.Used()) + l.pendingCount }

// Unauthenticated returns the number of open connections that can be evicted.
func (l *Limiter) Unauthenticated() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pendingCount
}

// MarkAuthenticated charges the connection to owner and protects it from eviction. If that would exceed the owner's share
// of the connections, of those from its address or of their memory, the connection stays open only until another client
// needs its slot. The zero owner has no such limit.
func (s *Slot) MarkAuthenticated(owner budget.Owner) {
	if s == nil || s.authenticated.Load() {
		return
	}
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	if s.node.Linked() {
		s.owner = owner
		s.protectLocked()
	}
}

// protectLocked charges s to its owner as far as that has the capacity, and reports whether s has gained any protection.
func (s *Slot) protectLocked() (gained bool) {
	l, unlimited := s.limiter, s.owner.Tenant == ""
	addr := l.byIP[s.ip]
	if s.node.Linked() {
		count, memory := l.protected.For(s.owner), l.opts.Memory.For(s.owner)
		// The memory of connections that can be evicted counts as free, and a user gets half of a tenant's half of it.
		lacksMemory := memory != nil && memory.Available()+l.pendingBytes/4 < s.bytes
		if s.overShare = memory; !unlimited && (count.Available() < 1 || lacksMemory) {
			return false
		}
		count.Charge(1)
		s.memory.Move(memory, s.bytes)
		s.count, s.memory, gained = count, memory, true
		s.unlinkLocked()
		s.authenticated.Store(true)
		addr.excess.PushBack(s, &s.excessNode)
	}
	if fromIP := addr.protected.For(s.owner); unlimited || fromIP == nil || fromIP.Available() >= 1 {
		fromIP.Charge(1)
		s.fromIP, gained = fromIP, true
		addr.excess.Remove(&s.excessNode)
	}
	return gained
}

// Release records that the connection has closed.
func (s *Slot) Release() {
	if s != nil {
		s.limiter.mu.Lock()
		defer s.limiter.mu.Unlock()
		s.releaseLocked()
	}
}

func (s *Slot) unlinkLocked() {
	if !s.node.Linked() {
		return
	}
	l := s.limiter
	l.pendingCount, l.pendingBytes = l.pendingCount-1, l.pendingBytes-s.bytes
	source := Source(s.ip)
	if l.pending[source].Remove(&s.node); l.pending[source].Len() == 0 {
		delete(l.pending, source)
	}
}

func (s *Slot) releaseLocked() {
	if s.released {
		return
	}
	s.released = true
	s.unlinkLocked()
	l := s.limiter
	l.byIP[s.ip].excess.Remove(&s.excessNode)
	s.count.Release(1)
	s.fromIP.Release(1)
	s.memory.Release(s.bytes)
	if l.byIP[s.ip].open--; l.byIP[s.ip].open == 0 {
		delete(l.byIP, s.ip)
	}
}

// IP returns the IP address of a TCP or UDP address, or the zero Addr for other types. It converts an IPv4-mapped
// address to IPv4 and removes the zone, so that one client has one address.
func IP(addr net.Addr) netip.Addr {
	if a, ok := addr.(interface{ AddrPort() netip.AddrPort }); ok {
		return a.AddrPort().Addr().Unmap().WithZone("")
	}
	return netip.Addr{}
}

// Source returns the address that stands for all addresses of a client. One IPv6 host usually controls a whole /64.
func Source(ip netip.Addr) netip.Addr {
	if ip = ip.Unmap(); ip.Is6() {
		return netip.PrefixFrom(ip, 64).Masked().Addr()
	}
	return ip
}
