package ring

import (
	"sync"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/list"
)

// Evictor keeps a set of rings within their shared budget. It visits them in round-robin order and evicts from those
// that hold more than an equal share, so idle rings cannot keep memory from active ones. The zero value is ready to
// use. Its lock is acquired before a ring's lock.
type Evictor struct {
	mu    sync.Mutex
	rings list.List[Ring]
}

func (e *Evictor) add(r *Ring) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.rings.PushBack(r, &r.node)
}

func (e *Evictor) remove(r *Ring) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.rings.Remove(&r.node)
}

// Reclaim evicts batches until the rings fit in memory, which must be their budget.
func (e *Evictor) Reclaim(memory *budget.Budget) { e.reclaim(memory, nil) }

// reclaim evicts batches until the budget is met. Subscribers may not have read a ring's newest batch yet, so those
// are evicted last, and never from the ring that has just appended.
func (e *Evictor) reclaim(memory *budget.Budget, appender *Ring) {
	if memory.Available() >= 0 {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	n := e.rings.Len()
	capacity := memory.Used() + memory.Available() // less than the limit if an ancestor is full
	for i := range 2 * n {
		r, keep := e.rings.Front(), 1
		if i >= n && r != appender {
			keep = 0
		}
		r.mu.Lock()
		for r.count > keep && r.bytes > capacity/int64(n) && memory.Available() < 0 {
			r.evictOldestLocked()
		}
		r.mu.Unlock()
		if memory.Available() >= 0 {
			return
		}
		e.rings.MoveToBack(&r.node)
	}
}
