package log

import (
	"cmp"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
)

const (
	// DefaultTailBytes is the default memory limit of a TailCache.
	DefaultTailBytes = 16 << 20
	// tailCopyBytes is the size up to which a batch is copied into an arena instead of a buffer of its own.
	tailCopyBytes = 16 << 10
	// tailArenaBytes is the size of the shared buffers that small batches are copied into.
	tailArenaBytes = 64 << 10
	// maxStaleOrderEntries is the slack allowed in the eviction queue before compactOrderLocked rebuilds it.
	maxStaleOrderEntries = 1024
	// tailEntryOverhead is the approximate memory used per cached batch in addition to its data.
	tailEntryOverhead = 104
	// tailEvictionBytes is how far the cache shrinks in one step after its limit has fallen.
	tailEvictionBytes = 1 << 20
)

// TailCache caches the most recently appended batches of all logs on a node, so that caught-up readers do no file
// I/O. It evicts in FIFO order across logs and is safe for concurrent use.
type TailCache struct {
	budget  *budget.Budget
	pool    *buf.Pool
	metrics *Metrics

	mu    sync.Mutex
	order deque[*tailLog] // eviction queue with one element per entry; may contain stale elements
	live  int             // number of entries
	arena *tailArena      // current buffer for copies of small batches
}

// tailArena is a buffer that the small batches of several logs share. It is guarded by TailCache.mu.
type tailArena struct {
	ref     *buf.Ref
	entries int
	// dropped is the size of the batches that were removed out of turn. It is charged whenever entries keep the
	// buffer alive.
	dropped int64
}

// tailLog holds one log's cached batches. It is guarded by TailCache.mu.
type tailLog struct {
	entries deque[tailEntry] // contiguous offsets, up to the log end
	closed  bool
	// startPlusOne is one more than the base offset of the first entry, or 0 if there is none. Cached reads it
	// without the lock.
	startPlusOne atomic.Int64
}

// publishStart must follow every change of t's first entry.
func (t *tailLog) publishStart() {
	if t.entries.len() == 0 {
		t.startPlusOne.Store(0)
	} else {
		t.startPlusOne.Store(int64(t.entries.at(0).base) + 1)
	}
}

// Cached reports whether the tail cache has the records from the given offset to the log end offset, so that reading
// them does no I/O. It does not lock, and they may be evicted at any time.
func (l *Log) Cached(from ids.Offset) bool {
	start := l.tail.startPlusOne.Load() - 1
	return start >= 0 && int64(from) >= start
}

// tailEntry is a cached batch.
type tailEntry struct {
	base, next ids.Offset
	data       []byte
	ref        *buf.Ref
	arena      *tailArena // nil unless ref is shared
	charge     int64
	pos        int64 // position in the segment file
}

// NewTailCache returns a cache of at most maxBytes, charged to the parent budget memory. Zero selects DefaultTailBytes,
// and a negative value disables caching. memory and metrics may be nil.
func NewTailCache(memory *budget.Budget, maxBytes int64, pool *buf.Pool, metrics *Metrics) *TailCache {
	if metrics == nil {
		metrics = NewMetrics(nil)
	}
	c := &TailCache{budget: memory.Child(cmp.Or(maxBytes, DefaultTailBytes)), pool: pool, metrics: metrics}
	c.budget.OnPressure(c.reclaim)
	return c
}

// insert caches a newly appended batch and evicts old ones as needed. It retains owner if the batch fills at least
// half of it, and otherwise copies it. Every append on the node calls it, so the critical section must stay short.
func (c *TailCache) insert(t *tailLog, base, next ids.Offset, pos int64, data []byte, owner *buf.Ref) {
	if int64(len(data)) > c.budget.Limit()/2 {
		c.drop(t, -1) // cached offsets must be contiguous
		return
	}
	e := tailEntry{base: base, next: next, pos: pos}
	switch {
	case owner != nil && owner.Cap() <= 2*len(data):
		e.data, e.ref = data, owner.Retain()
	case len(data) > tailCopyBytes:
		e.ref = c.pool.Get(len(data))
		e.data = e.ref.Bytes()
		copy(e.data, data)
	}
	c.mu.Lock()
	if t.closed {
		c.mu.Unlock()
		e.ref.Release()
		return
	}
	if e.ref != nil {
		e.charge = tailEntryOverhead + int64(e.ref.Cap())
	} else {
		e.data, e.ref = c.copyLocked(data)
		e.arena = c.arena
		if e.arena.entries++; e.arena.entries == 1 {
			c.budget.Charge(e.arena.dropped)
		}
		e.charge = tailEntryOverhead + int64(len(data))
	}
	if t.entries.push(e); t.entries.len() == 1 {
		t.publishStart()
	}
	c.order.push(t)
	c.live++
	c.budget.Charge(e.charge)
	c.evictAndUnlock(e.charge + tailEvictionBytes)
}

// reclaim evicts until the cache fits in its budget. It unlocks between steps, so that appends do not wait for long.
func (c *TailCache) reclaim() {
	for c.budget.Available() < 0 && c.budget.Used() > 0 {
		c.mu.Lock()
		c.evictAndUnlock(tailEvictionBytes)
	}
}

// evictAndUnlock evicts the oldest batches until the cache fits in its budget or it has freed maxBytes.
func (c *TailCache) evictAndUnlock(maxBytes int64) {
	var freed [8]*buf.Ref
	n := 0
	for excess := min(-c.budget.Available(), maxBytes); excess > 0 && c.order.len() > 0; {
		victim := c.order.pop()
		if victim.entries.len() == 0 {
			continue
		}
		old := victim.entries.pop()
		victim.publishStart()
		excess -= c.releaseLocked(old)
		if n == len(freed) {
			old.ref.Release() // rare, and acquires only a leaf lock
			continue
		}
		freed[n] = old.ref
		n++
	}
	c.metrics.TailBytes.Set(float64(c.budget.Used()))
	c.mu.Unlock()
	for i := range n {
		freed[i].Release()
	}
}

// releaseLocked accounts for the removal of e, and returns the bytes that this frees. The caller releases e.ref.
func (c *TailCache) releaseLocked(e tailEntry) int64 {
	c.live--
	freed := e.charge
	if a := e.arena; a != nil {
		if a.entries--; a.entries == 0 {
			freed += a.dropped
		}
	}
	c.budget.Release(freed)
	return freed
}

// copyLocked copies a small batch into the arena.
func (c *TailCache) copyLocked(data []byte) ([]byte, *buf.Ref) {
	if c.arena != nil && c.arena.ref.Cap()-len(c.arena.ref.Bytes()) < len(data) {
		c.arena.ref.Release()
		c.arena = nil
	}
	if c.arena == nil {
		c.arena = &tailArena{ref: c.pool.Get(tailArenaBytes)}
		c.arena.ref.Shrink(0)
	}
	ref := c.arena.ref
	used := len(ref.Bytes())
	ref.Shrink(used + len(data)) // Shrink can also extend, up to the capacity
	copied := ref.Bytes()[used:]
	copy(copied, data)
	return copied, ref.Retain()
}

// read implements Log.Read from the cache. ok is false if from is not cached.
func (c *TailCache) read(
	t *tailLog, from, limit ids.Offset, maxBytes int, minOneBatch bool, dst []Chunk,
) (_ []Chunk, total int, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i, ok := t.find(from)
	if !ok {
		return dst, 0, false
	}
	first := len(dst)
	for ; i < t.entries.len(); i++ {
		e := t.entries.at(i)
		if e.next > limit || total+len(e.data) > maxBytes && (!minOneBatch || total > 0) {
			break
		}
		total += len(e.data)
		if n := len(dst); n > first && adjacent(dst[n-1].Data, e.data) && dst[n-1].Ref == e.ref {
			dst[n-1].Data = dst[n-1].Data[:len(dst[n-1].Data)+len(e.data)]
			continue
		}
		dst = append(dst, Chunk{Data: e.data, Ref: e.ref.Retain()})
	}
	return dst, total, true
}

// adjacent reports whether b immediately follows a in the same backing array.
func adjacent(a, b []byte) bool {
	return cap(a)-len(a) >= len(b) && &a[:len(a)+1][len(a)] == &b[0]
}

// bytesBetween implements Log.Available from the cache. ok is false if from is not cached.
func (c *TailCache) bytesBetween(t *tailLog, from, limit ids.Offset, maxBytes int) (n int, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i, ok := t.find(from)
	if !ok {
		return 0, false
	}
	for ; i < t.entries.len() && n < maxBytes; i++ {
		e := t.entries.at(i)
		if e.next > limit {
			break
		}
		n += len(e.data)
	}
	return n, true
}

// find returns the index of the entry that contains off.
func (t *tailLog) find(off ids.Offset) (int, bool) {
	n := t.entries.len()
	if n == 0 || off < t.entries.at(0).base || off >= t.entries.at(n-1).next {
		return 0, false
	}
	return sort.Search(n, func(i int) bool { return t.entries.at(i).next > off }), true
}

// drop removes t's entries that extend past end. A negative end removes all of them.
func (c *TailCache) drop(t *tailLog, end ids.Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for n := t.entries.len(); n > 0 && t.entries.at(n-1).next > end; n-- {
		e := t.entries.popBack()
		if size := int64(len(e.data)); e.arena != nil {
			e.charge -= size
			e.arena.dropped += size
		}
		c.releaseLocked(e)
		e.ref.Release()
	}
	t.publishStart()
	c.compactOrderLocked()
}

// compactOrderLocked removes stale elements from the eviction queue once they are the majority. Otherwise deleted
// logs would accumulate there while the cache is below its limit.
func (c *TailCache) compactOrderLocked() {
	if c.order.len() <= 2*c.live+maxStaleOrderEntries {
		return
	}
	left := map[*tailLog]int{} // entries per log not yet matched to a queue element
	kept := make([]*tailLog, 0, c.live)
	for i := c.order.len() - 1; i >= 0; i-- {
		t := *c.order.at(i)
		n, seen := left[t]
		if !seen {
			n = t.entries.len()
		}
		left[t] = n - 1
		if n > 0 {
			kept = append(kept, t)
		}
	}
	c.order = deque[*tailLog]{}
	for i := len(kept) - 1; i >= 0; i-- {
		c.order.push(kept[i])
	}
}

// removeLog drops a closed log's entries and ignores later inserts for it.
func (c *TailCache) removeLog(t *tailLog) {
	c.drop(t, -1)
	c.mu.Lock()
	t.closed = true
	c.mu.Unlock()
}

// Bytes returns the memory in use.
func (c *TailCache) Bytes() int64 { return c.budget.Used() }
