package cache

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica/projection"
)

// Shard is the log from which a view is built. Implementations must be comparable.
type Shard interface {
	// Committed returns the log start offset and the high watermark.
	Committed() (start, highWatermark ids.Offset)
	// Batches calls yield for one page of committed batches, starting with the batch that contains from. It stops at
	// the first error. A batch is valid only during the call to yield.
	Batches(from ids.Offset, yield func(batch []byte) error) error
}

// State is the result of looking up one key of an entity.
type State struct {
	Value []byte // nil if the key does not exist
	// Version is the offset of the commit that wrote Value. AsOf is the offset of the last commit applied. Each is
	// NoOffset if there is no such commit.
	Version, AsOf ids.Offset
}

// Options configures States.
type Options struct {
	// Host holds the views. It is required.
	Host *projection.Host
	// Memory limits the total size of all views. The default is 256 MiB.
	Memory *budget.Budget
	// MaxDecodedBytes limits the size of a decompressed batch.
	MaxDecodedBytes int
}

// States is an LRU cache of per-shard views of entity state. Views are built and refreshed on demand, so a shard that
// is never queried costs nothing. It is safe for concurrent use.
type States struct {
	opts    Options
	views   *projection.Views[*view]
	memory  *budget.Budget // charged for all views
	closing chan struct{}  // closed by Close
	scans   chan struct{}  // semaphore for lookups that read a whole log
	wg      sync.WaitGroup

	mu       sync.Mutex // guards the fields below
	closed   bool
	tenants  map[string]*budget.Budget // children of memory, for tenants with a non-empty view
	lruClock uint64                    // incremented on every lookup
}

// view is the materialized state of all entities in one shard.
type view struct {
	states *States
	tenant string

	mu      sync.Mutex // guards the fields below
	shard   Shard      // the shard instance from which the view was built
	start   ids.Offset // log start offset when the view was built
	next    ids.Offset // next offset to apply
	asOf    ids.Offset // offset of the last commit applied, or NoOffset
	keys    *index
	refresh *refresh // the refresh in progress, or nil
	removed bool     // the host has released the view

	tooLarge   Shard     // the shard instance whose state exceeded the budget, or nil
	tooLargeAt time.Time // when tooLarge was set

	bytes    int64  // written under both mu and States.mu
	lastUsed uint64 // value of States.lruClock at the last lookup; guarded by States.mu
}

// refresh is one background update of a view, shared by all callers that wait for it.
type refresh struct {
	done    chan struct{}
	err     error // written before done is closed
	waiters int   // guarded by view.mu; the refresh stops early if this reaches 0
}

type stateKey struct{ entity, key string }

// encode returns the index key for k. The length prefix keeps the keys of different entities distinct.
func (k stateKey) encode() []byte {
	b := make([]byte, 0, binary.MaxVarintLen32+len(k.entity)+len(k.key))
	return append(append(binary.AppendUvarint(b, uint64(len(k.entity))), k.entity...), k.key...)
}

// tooLargeBackoff is the delay before another attempt to build a view that did not fit.
const tooLargeBackoff = 10 * time.Second

// NewStates returns an empty set of views.
func NewStates(opts Options) *States {
	opts.MaxDecodedBytes = cmp.Or(opts.MaxDecodedBytes, recordbatch.DefaultMaxDecodedBytes)
	s := &States{
		opts: opts, memory: cmp.Or(opts.Memory, budget.New(256<<20)), closing: make(chan struct{}),
		scans: make(chan struct{}, 2), views: projection.RegisterViews[*view](opts.Host),
		tenants: map[string]*budget.Budget{},
	}
	s.memory.OnPressure(func() { s.evictLocked(new(view)) }) // an empty view fits once all others do
	return s
}

// Close stops all refreshes, waits for them and releases the views. Later calls to Get fail.
func (s *States) Close() {
	s.mu.Lock()
	if !s.closed {
		s.closed = true
		close(s.closing)
	}
	s.mu.Unlock()
	s.wg.Wait()
	s.views.Close()
}

// errTooLarge is returned when a shard's state exceeds the total or per-tenant memory limit.
var errTooLarge = errcode.New(errcode.Overloaded, "cache: the shard's state exceeds the memory limit")

// Get returns the value of an entity's key. The result reflects every commit below the high watermark at the time of
// the call. The view's memory is charged to tenant.
//
// Concurrent callers share one read of the shard, and cancelling ctx affects only this caller. Get may evict other
// views. If the state still does not fit, Get searches the log for the key.
func (s *States) Get(
	ctx context.Context, tenant string, id ids.ShardID, shard Shard, entity []byte, key string,
) (State, error) {
	k := stateKey{string(entity), key}
	state, err := s.lookUp(ctx, tenant, id, shard, k)
	switch {
	case errors.Is(err, errTooLarge):
	case err != nil || state.Value != nil || state.Version == ids.NoOffset:
		return state, err
	default:
		stored, err := s.search(ctx, shard, k, state.Version, state.Version+1)
		if err != nil || stored.Value != nil {
			stored.AsOf = state.AsOf
			return stored, err
		}
		// Retention or compaction has removed the commit.
	}
	select {
	case s.scans <- struct{}{}:
		defer func() { <-s.scans }()
	case <-ctx.Done():
		return State{}, context.Cause(ctx)
	}
	start, end := shard.Committed()
	return s.search(ctx, shard, k, start, end)
}

// search returns the state of k according to the commits in [from, end), without using a view.
func (s *States) search(ctx context.Context, shard Shard, k stateKey, from, end ids.Offset) (State, error) {
	state := State{Version: ids.NoOffset, AsOf: ids.NoOffset}
	apply := func(entity string, offset ids.Offset, changes []Change) error {
		state.AsOf = offset
		for _, c := range changes {
			switch {
			case entity != k.entity || c.Key != k.key:
			case c.Delete:
				state.Value, state.Version = nil, ids.NoOffset
			default:
				state.Value, state.Version = append([]byte{}, c.Value...), offset
			}
		}
		return context.Cause(ctx)
	}
	// Stop when a read makes no progress, which means that compaction has removed the remaining batches.
	for previous := ids.NoOffset; previous < from && from < end; {
		previous = from
		err := shard.Batches(from, func(batch []byte) (err error) {
			if from < end {
				from, err = s.eachCommit(batch, from, end, apply)
			}
			return cmp.Or(err, context.Cause(ctx))
		})
		if start, _ := shard.Committed(); start > from {
			from, state.Value, state.Version = start, nil, ids.NoOffset // overtaken by retention
		} else if err != nil {
			return State{}, err
		}
	}
	return state, nil
}

// lookUp returns k's entry in the shard's view, after bringing the view up to date.
func (s *States) lookUp(ctx context.Context, tenant string, id ids.ShardID, shard Shard, k stateKey) (State, error) {
	start, end := shard.Committed()
	for {
		v, err := s.getOrCreateView(tenant, id)
		if err != nil {
			return State{}, err
		}
		v.mu.Lock()
		// A view of another instance of the shard may have commits that a failover has removed. A view with an earlier
		// start may have commits that retention has removed.
		if v.shard == shard && v.start >= start && v.next >= end && !v.removed {
			out := State{Version: ids.NoOffset, AsOf: v.asOf}
			if it := v.keys.find(k.encode()); it != nil {
				out.Value, out.Version = it.value(), it.offset
			}
			v.mu.Unlock()
			return out, nil
		}
		f := v.refresh
		if f == nil && v.tooLarge == shard && time.Since(v.tooLargeAt) < tooLargeBackoff {
			v.mu.Unlock()
			return State{}, errTooLarge
		}
		if f == nil {
			f = &refresh{done: make(chan struct{})}
			if !s.startTask(func() { s.runRefresh(v, f, shard) }) {
				v.mu.Unlock()
				return State{}, projection.ErrClosed
			}
			v.refresh = f
		}
		f.waiters++
		v.mu.Unlock()
		select {
		case <-f.done:
		case <-ctx.Done():
			v.mu.Lock()
			f.waiters--
			v.mu.Unlock()
			return State{}, context.Cause(ctx)
		}
		if f.err != nil {
			return State{}, f.err
		}
	}
}

// startTask runs f in a new goroutine. It returns false if s is closed.
func (s *States) startTask(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	s.wg.Go(f)
	return true
}

func (s *States) getOrCreateView(tenant string, id ids.ShardID) (*view, error) {
	v, err := s.views.Get(id, func() *view {
		return &view{states: s, tenant: tenant, asOf: ids.NoOffset, keys: newIndex()}
	})
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lruClock++
	v.lastUsed = s.lruClock
	return v, nil
}

// Release implements projection.View.
func (v *view) Release() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.removed = true // stops a running refresh
	v.states.resetLocked(v)
}

// UsedBytes returns the total memory used by all views.
func (s *States) UsedBytes() int64 { return s.memory.Used() }

// resetLocked empties a view and releases its memory. The next lookup rebuilds it.
func (s *States) resetLocked(v *view) {
	s.chargeLocked(v, -v.bytes)
	v.shard, v.next, v.asOf, v.keys = nil, 0, ids.NoOffset, newIndex()
}

// chargeLocked changes a view's size by n bytes. It returns false if growth has exceeded a memory limit.
func (s *States) chargeLocked(v *view, n int64) (fits bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v.bytes += n
	tenant := s.tenants[v.tenant]
	if tenant == nil {
		tenant = s.memory.Child(budget.Unlimited)
		s.tenants[v.tenant] = tenant
	}
	if tenant.Charge(n); tenant.Used() == 0 {
		delete(s.tenants, v.tenant)
	}
	return n <= 0 || s.memory.Available() >= 0 && !s.overLimitLocked(v.tenant)
}

// overLimitLocked reports whether a tenant's views exceed half of the memory, so that a view that is too large
// does not evict all others before it fails. The caller holds s.mu.
func (s *States) overLimitLocked(tenant string) bool {
	b := s.tenants[tenant]
	return b != nil && b.Used() > s.memory.Limit()/2
}

// evictLocked resets other idle views until v fits, and reports whether it does. Because the caller holds v.mu, it
// uses TryLock on the other views to avoid a deadlock.
func (s *States) evictLocked(v *view) (fits bool) {
	tried := map[*view]bool{v: true}
	for {
		w, fits := s.pickVictim(v.tenant, tried)
		if fits || w == nil {
			return fits
		}
		tried[w] = true
		if w.mu.TryLock() {
			if w.refresh == nil {
				s.resetLocked(w)
			}
			w.mu.Unlock()
		}
	}
}

// pickVictim returns the next view to evict, or nil if there is none. It picks the least recently used view of tenant
// if that tenant is over its limit, and otherwise of the tenant with the most evictable memory. fits is true if no
// eviction is needed.
func (s *States) pickVictim(tenant string, tried map[*view]bool) (w *view, fits bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	from := tenant
	switch {
	case s.overLimitLocked(tenant):
	case s.memory.Available() < 0:
		evictable := map[string]int64{}
		for u := range s.evictionCandidates(tried) {
			evictable[u.tenant] += u.bytes
		}
		for t, n := range evictable {
			if n > evictable[from] || n == evictable[from] && t < from {
				from = t
			}
		}
	default:
		return nil, true
	}
	for u := range s.evictionCandidates(tried) {
		if u.tenant == from && (w == nil || u.lastUsed < w.lastUsed) {
			w = u
		}
	}
	return w, false
}

// evictionCandidates iterates over the non-empty views that are not in tried. The caller holds s.mu.
func (s *States) evictionCandidates(tried map[*view]bool) iter.Seq[*view] {
	return func(yield func(*view) bool) {
		for _, u := range s.views.All() {
			if u.bytes > 0 && !tried[u] && !yield(u) {
				return
			}
		}
	}
}
