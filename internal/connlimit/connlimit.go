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
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/list"
)

// Errors returned by [Limiter.Acquire].
var (
	ErrTotalLimit = errors.New("too many connections")
	ErrPerIPLimit = errors.New("too many connections from one IP address")
)

// ErrShareFull is returned by [Slot.MarkAuthenticated].
var ErrShareFull = errcode.New(errcode.Overloaded,
	"the user's share of the node's connections is full: close some, or raise the connection limits or "+
		"memory_budget_bytes")

// addressShareError is an ErrShareFull for the limit on one address.
type addressShareError struct{ setting string }

func (e addressShareError) Error() string {
	text := "the user's share of the connections from this IP address is full: close some"
	if e.setting != "" {
		text += ", or raise " + e.setting
	}
	return text
}

func (addressShareError) Unwrap() error { return ErrShareFull }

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
	// PerIPSetting names the setting for MaxPerIP in errors. It is empty if there is none.
	PerIPSetting string
	// ExemptLoopback exempts loopback addresses from MaxPerIP, because a local proxy connects for many clients.
	ExemptLoopback bool
	// Memory, if set, is charged for each connection. Unauthenticated ones may use half of what the others leave.
	Memory *budget.Budget
	// ConnBytes is the memory of each connection that Listen accepts.
	ConnBytes int64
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
	released      bool            // guarded by limiter.mu
	// Guarded by limiter.mu: the budgets that are charged for the slot.
	count, fromIP, memory *budget.Budget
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
		victim.releaseLocked()
		evicted = append(evicted, victim)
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
	case l.openLocked() >= l.opts.Max || !l.chargeLocked(bytes):
		from = cmp.Or(l.heaviestLocked(), own)
		victim, err = from.Front(), ErrTotalLimit
	}
	if victim == nil {
		return nil, err
	}
	isNew := time.Since(victim.opened) < gracePeriod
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

// MarkAuthenticated charges the connection to owner and protects it from eviction. It returns ErrShareFull if that
// would exceed the owner's share of the connections, of those from its address or of their memory. The caller must then
// reject the client. The zero owner has no such limit. Once a call has succeeded, later ones do nothing.
func (s *Slot) MarkAuthenticated(owner budget.Owner) error {
	if s == nil || s.authenticated.Load() {
		return nil
	}
	l := s.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	if !s.node.Linked() {
		return nil
	}
	count, fromIP, memory := l.protected.For(owner), l.byIP[s.ip].protected.For(owner), l.opts.Memory.For(owner)
	// The memory of unauthenticated connections counts as free, or a flood of them would reduce every user's share.
	evictable := budget.FairShare(budget.FairShare(l.pendingBytes))
	hasMemory := memory == nil || memory.Available()+evictable >= s.bytes
	fitsNode := hasMemory && count.Admit(1)
	if fits := fitsNode && fromIP.Admit(1); !fits && owner.Tenant != "" {
		memory.Reject()
		if fitsNode {
			return addressShareError{l.opts.PerIPSetting}
		}
		return ErrShareFull
	}
	count.Charge(1)
	fromIP.Charge(1)
	s.memory.Move(memory, s.bytes)
	s.count, s.fromIP, s.memory = count, fromIP, memory
	s.unlinkLocked()
	s.authenticated.Store(true)
	return nil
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
