package admission

import (
	"math"
	"time"

	"github.com/felixlog/felix/internal/list"
)

// Quantum is the number of bytes that a tenant may write per round of deficit round robin.
const Quantum = 64 << 10

// maxInlineWrites is the number of queued writes that End runs before handing over to a new goroutine. End's caller
// serves a connection, which must not stall on other connections' writes.
const maxInlineWrites = 8

// sharedFor is how long a pool counts as shared after two tenants have written in succession.
const sharedFor = 10 * time.Second

// workerPool tracks active writers and runnable tenants, for either durable or ephemeral shards. It is guarded by
// Scheduler.mu.
type workerPool struct {
	running  int             // at most Options.Workers
	runnable list.List[flow] // in round-robin order

	last        *flow     // started the latest write
	sharedUntil time.Time // Options.TenantWorkers applies until then
}

// flow is one tenant's deficit round robin state in one worker pool. It is guarded by Scheduler.mu.
type flow struct {
	pool     *workerPool
	running  int              // writes in progress
	pending  int              // queued requests that have not started
	deficit  int64            // bytes that the tenant may still write
	inTurn   bool             // the quantum for the current round has been added to deficit
	runnable list.List[Queue] // queues whose first request can be written now
	node     list.Node[flow]
}

// writableLocked reports whether q's shard can start another write.
func (s *Scheduler) writableLocked(q *Queue) bool {
	return !q.busy && q.uncommitted < s.opts.MaxUncommitted
}

// atTenantLimitLocked reports whether f must finish a write before it starts another.
//
// The Go scheduler has no priorities, and polls the network only every 10 ms unless a CPU is idle. With this limit the
// connections of a busy tenant wait in its queues, instead of in the run queue ahead of everyone else's.
func (s *Scheduler) atTenantLimitLocked(f *flow) bool {
	return f.running >= s.opts.TenantWorkers && !f.pool.sharedUntil.IsZero() && s.opts.Now().Before(f.pool.sharedUntil)
}

// beginLocked reserves q's shard and a worker slot.
func (s *Scheduler) beginLocked(q *Queue) {
	f, p := q.flow, q.flow.pool
	if p.last != f && p.last != nil {
		p.sharedUntil = s.opts.Now().Add(sharedFor)
	}
	q.busy, p.last = true, f
	f.running++
	p.running++
}

// markRunnableLocked makes q available to workers if its first request can be written now.
func (s *Scheduler) markRunnableLocked(q *Queue) {
	if q.queued.Len() == 0 || !s.writableLocked(q) || q.runnableNode.Linked() {
		return
	}
	q.flow.runnable.PushBack(q, &q.runnableNode)
	q.flow.join()
}

// join adds f to the round robin if it has a runnable queue.
func (f *flow) join() {
	switch {
	case f.node.Linked() || f.runnable.Len() == 0:
	case f.inTurn:
		// Resume the turn that was interrupted because the tenant could start no more writes. Otherwise a tenant with
		// one shard would write only one batch per round.
		f.pool.runnable.PushFront(f, &f.node)
	default:
		f.pool.runnable.PushBack(f, &f.node)
	}
}

// pop removes and returns q's first queued request, and takes q off the runnable list.
func (q *Queue) pop() *Request {
	f := q.flow
	if f.pending--; f.pending == 0 {
		f.deficit, f.inTurn = 0, false
	}
	f.runnable.Remove(&q.runnableNode)
	if f.runnable.Len() == 0 {
		f.pool.runnable.Remove(&f.node)
	}
	return q.queued.PopFront()
}

// nextLocked dequeues p's next request by deficit round robin and begins its write. It returns nil if none can start.
func (s *Scheduler) nextLocked(p *workerPool) *Request {
	for skipped := 0; p.running < s.opts.Workers && p.runnable.Len() > 0; skipped++ {
		f := p.runnable.Front()
		if s.atTenantLimitLocked(f) {
			p.runnable.Remove(&f.node) // it has a write in progress, and joins again when that ends
			continue
		}
		if !f.inTurn {
			f.inTurn = true
			f.deficit += Quantum
		}
		q := f.runnable.Front()
		if bytes := q.queued.Front().Bytes; bytes <= f.deficit {
			f.deficit -= bytes
			s.beginLocked(q)
			return q.pop()
		}
		f.inTurn = false
		p.runnable.MoveToBack(&f.node)
		if skipped > 0 && skipped%p.runnable.Len() == 0 {
			p.skipEmptyRounds()
		}
	}
	return nil
}

// skipEmptyRounds fast-forwards over the rounds in which no tenant's deficit would cover its next request. This avoids
// looping once per quantum when all requests are large.
func (p *workerPool) skipEmptyRounds() {
	rounds := int64(math.MaxInt64)
	for f := range p.runnable.All() {
		missing := f.runnable.Front().queued.Front().Bytes - f.deficit
		rounds = min(rounds, (missing+Quantum-1)/Quantum)
	}
	for f := range p.runnable.All() {
		f.deficit += max(rounds-1, 0) * Quantum
	}
}

// write is a write in progress. It copies the fields of its Request, which may be reused during Job.Write.
type write struct {
	queue  *Queue
	queued bool // the write holds queue capacity, even if it has no bytes
	user   string
	bytes  int64
}

// run performs the write of a dequeued request.
func (r *Request) run() write {
	w := write{queue: r.Queue, queued: true, user: r.User, bytes: r.Bytes}
	r.Job.Write()
	return w
}

// drain completes the caller's write w and then uses its worker slot to run queued writes. After maxWrites writes, or
// before one of another tenant, a new goroutine takes over. A negative maxWrites means that the caller is such a
// goroutine.
func (s *Scheduler) drain(w write, maxWrites int) {
	for pool := w.queue.flow.pool; ; maxWrites-- {
		q := w.queue
		s.mu.Lock()
		q.busy = false
		q.flow.running--
		pool.running--
		s.markRunnableLocked(q)
		q.flow.join()
		if w.queued {
			s.releaseLocked(q.tenant, w.user, w.bytes)
		}
		r := s.nextLocked(pool)
		if r != nil && maxWrites >= 0 && (maxWrites == 0 || r.Queue.flow != q.flow) {
			s.startWorker(r)
			r = nil
		}
		if pool.running == 0 && s.closed {
			s.idle.Broadcast()
		}
		s.startWorkersLocked() // the released capacity may have unblocked requests in either pool
		s.mu.Unlock()
		if r == nil {
			return
		}
		w = r.run()
	}
}

// startWorkersLocked starts a goroutine for each request that can start now.
func (s *Scheduler) startWorkersLocked() {
	for _, pool := range [...]*workerPool{&s.disk, &s.memory} {
		for r := s.nextLocked(pool); r != nil; r = s.nextLocked(pool) {
			s.startWorker(r)
		}
	}
}

func (s *Scheduler) startWorker(r *Request) {
	s.wg.Go(func() { s.drain(r.run(), -1) })
}
