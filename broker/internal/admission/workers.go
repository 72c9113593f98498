package admission

import (
	"math"

	"github.com/felixlog/felix/internal/list"
)

// Quantum is the number of bytes that a tenant may write per round of deficit round robin.
const Quantum = 64 << 10

// maxInlineWrites is the number of queued writes that End runs before handing over to a new goroutine. End's caller
// serves a connection, which must not stall on other connections' writes.
const maxInlineWrites = 8

// workerPool tracks active writers and runnable tenants, for either durable or ephemeral shards. It is guarded by
// Scheduler.mu.
type workerPool struct {
	running  int             // at most Options.Workers
	runnable list.List[flow] // in round-robin order
}

// flow is one tenant's deficit round robin state in one worker pool. It is guarded by Scheduler.mu.
type flow struct {
	pool     *workerPool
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

// markRunnableLocked makes q available to workers if its first request can be written now.
func (s *Scheduler) markRunnableLocked(q *Queue) {
	if q.queued.Len() == 0 || !s.writableLocked(q) || q.runnableNode.Linked() {
		return
	}
	f := q.flow
	f.runnable.PushBack(q, &q.runnableNode)
	switch {
	case f.node.Linked():
	case f.inTurn:
		// Resume the turn that was interrupted because all of the tenant's shards were busy. Otherwise a tenant with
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

// next dequeues the next request by deficit round robin and marks its shard busy. It returns nil if none is runnable.
func (p *workerPool) next() *Request {
	for skipped := 0; p.runnable.Len() > 0; skipped++ {
		f := p.runnable.Front()
		if !f.inTurn {
			f.inTurn = true
			f.deficit += Quantum
		}
		q := f.runnable.Front()
		if bytes := q.queued.Front().Bytes; bytes <= f.deficit {
			f.deficit -= bytes
			q.busy = true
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

// drain completes the caller's write to q and then uses its worker slot to run queued writes. bytes is the capacity
// that user held for the completed write, or 0 if it was never queued. After maxWrites writes, a new goroutine
// takes over. A negative maxWrites means no limit.
func (s *Scheduler) drain(q *Queue, user string, bytes int64, maxWrites int) {
	for pool := q.flow.pool; ; maxWrites-- {
		s.mu.Lock()
		q.busy = false
		s.markRunnableLocked(q)
		if bytes > 0 {
			s.releaseLocked(q.tenant, user, bytes)
		}
		var r *Request
		if maxWrites != 0 {
			r = pool.next()
		}
		if r == nil {
			if pool.running--; pool.running == 0 && s.closed {
				s.idle.Broadcast()
			}
		}
		s.startWorkersLocked() // the released capacity may have unblocked requests in either pool
		s.mu.Unlock()
		if r == nil {
			return
		}
		q, user, bytes = r.Queue, r.User, r.Bytes // r may be reused during Write
		r.Job.Write()
	}
}

// startWorkersLocked starts a goroutine for each runnable request while worker slots are free.
func (s *Scheduler) startWorkersLocked() {
	for _, pool := range [...]*workerPool{&s.disk, &s.memory} {
		for pool.runnable.Len() > 0 && pool.running < s.opts.Workers {
			pool.running++
			r := pool.next()
			s.wg.Go(func() {
				q, user, bytes := r.Queue, r.User, r.Bytes // r may be reused during Write
				r.Job.Write()
				s.drain(q, user, bytes, -1)
			})
		}
	}
}
