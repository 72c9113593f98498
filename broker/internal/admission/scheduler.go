package admission

import (
	"context"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/list"
)

// Options configures a Scheduler. All fields are required.
type Options struct {
	Workers        int            // concurrent writes in each worker pool
	TenantWorkers  int            // those of one tenant, while other tenants use the pool too
	TenantDepth    int            // queued requests guaranteed to each tenant
	TenantBytes    int64          // queued bytes guaranteed to each tenant
	Memory         *budget.Budget // charged for all queued bytes; tenants can borrow up to its limit
	MaxUncommitted int            // writes per shard that may await their commit
	BlockTimeout   time.Duration  // how long a BlockWithTimeout request waits for capacity
	Now            func() time.Time
}

// Job is a write to a shard. Once a job is queued or blocked, the scheduler calls either Write or Reject exactly once.
type Job interface {
	// Write performs the write.
	Write()
	// Reject fails the job with reason Full (it timed out while blocked) or Closed.
	Reject(reason Status)
	// ChargeQuota is called, possibly repeatedly, before a blocked job is queued. It returns 0 if the tenant's quota
	// has been charged for the job, and otherwise how long to wait. It must not block or call the scheduler.
	ChargeQuota() time.Duration
}

// Policy specifies what happens to a request when the queue is full.
type Policy uint8

// The policies for a full queue.
const (
	FailFast         Policy = iota // Submit returns Full
	BlockWithTimeout               // wait up to Options.BlockTimeout
	BlockForever                   // wait until there is capacity or the scheduler closes
)

// Status is the result of submitting a request.
type Status uint8

// The scheduler owns a request after Queued, Blocked or Throttled. The caller keeps it after Full or Closed.
const (
	Queued    Status = iota // waiting for a worker
	Blocked                 // waiting for queue capacity
	Throttled               // waiting for the tenant's quota
	Full                    // rejected for lack of capacity
	Closed                  // rejected because the scheduler is closed
)

// Request is a Job with its scheduling parameters. It can be reused once the job's Write or Reject has been called.
type Request struct {
	Job      Job
	Queue    *Queue
	Bytes    int64  // size of the write; may be 0
	User     string // within the queue's tenant; may be empty
	WhenFull Policy
	Arrived  time.Time // start of the block timeout; zero means now

	node    list.Node[Request] // in Queue.queued or Queue.blocked
	timeout deadline.Entry[Request]
}

// Queue holds the pending writes of one shard. Initialize it with Scheduler.InitQueue. It is guarded by Scheduler.mu.
type Queue struct {
	tenant      *tenant
	flow        *flow
	busy        bool               // a write is in progress
	uncommitted int                // writes awaiting their commit
	queued      list.List[Request] // admitted and waiting for a worker
	blocked     list.List[Request] // waiting for capacity or quota

	runnableNode, blockedNode list.Node[Queue]
}

// tenant tracks one tenant's use of the queue capacity. It is guarded by Scheduler.mu.
type tenant struct {
	queued       int              // admitted requests that have not finished writing
	bytes        *budget.Budget   // size of those requests; the limit is the tenant's guaranteed share
	byUser       map[string]usage // the same requests; has no empty entries
	blocked      list.List[Queue] // queues with blocked requests
	blockedUsers map[string]int   // their number of requests by user; has no zero entries
	disk, memory flow
	blockedNode  list.Node[tenant]
}

type usage struct {
	requests int
	bytes    int64
}

// Scheduler decides when each write runs and on which goroutine. It is safe for concurrent use.
type Scheduler struct {
	opts Options
	wg   sync.WaitGroup // worker goroutines

	mu           sync.Mutex         // guards the fields below
	tenants      map[string]*tenant // never shrinks; only operators create tenants
	disk, memory workerPool
	queued       int                     // sum of tenant.queued
	blocked      list.List[tenant]       // tenants with blocked requests
	timeouts     deadline.Queue[Request] // blocked requests that have a timeout
	timer        *time.Timer             // for timeouts and quota retries; nil until first used
	timerAt      time.Time               // when timer fires; zero if it is not running
	closed       bool
	idle         sync.Cond // signalled after Close when a pool's last worker stops
}

// New returns a Scheduler. It starts goroutines only while there are queued writes.
func New(opts Options) *Scheduler {
	s := &Scheduler{opts: opts, tenants: map[string]*tenant{}}
	s.idle.L = &s.mu
	return s
}

// InitQueue initializes the queue of a newly opened shard.
func (s *Scheduler) InitQueue(q *Queue, tenantName string, durable bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.tenants[tenantName]
	if t == nil {
		t = &tenant{
			bytes: s.opts.Memory.Child(s.opts.TenantBytes), disk: flow{pool: &s.disk}, memory: flow{pool: &s.memory},
			byUser: map[string]usage{}, blockedUsers: map[string]int{},
		}
		s.tenants[tenantName] = t
	}
	*q = Queue{tenant: t, flow: &t.memory}
	if durable {
		q.flow = &t.disk
	}
}

// TryBegin reserves q's shard and a worker slot if a write can start immediately. If it returns true, the caller must
// perform its write and then call End.
func (s *Scheduler) TryBegin(q *Queue) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := q.flow
	if s.closed || !s.writableLocked(q) || q.queued.Len()+q.blocked.Len() > 0 ||
		f.pool.running >= s.opts.Workers || s.atTenantLimitLocked(f) {
		return false
	}
	s.beginLocked(q)
	return true
}

// End completes a write started with TryBegin. It may run a few of the tenant's queued writes on the calling goroutine.
func (s *Scheduler) End(q *Queue) { s.drain(write{queue: q}, maxInlineWrites) }

// Submit queues r, or applies r.WhenFull if it does not fit. Submit itself never waits. A positive throttle means that
// the tenant is over its quota for that long; r is then blocked until its ChargeQuota succeeds.
func (s *Scheduler) Submit(r *Request, throttle time.Duration) Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return Closed
	case throttle > 0:
		s.blockLocked(r)
		s.wakeByLocked(s.opts.Now().Add(throttle))
		return Throttled
	case r.Queue.blocked.Len() == 0 && s.fitsLocked(r), s.mayOvertakeLocked(r):
		s.enqueueLocked(r)
		s.startWorkersLocked()
		return Queued
	case r.WhenFull == FailFast:
		return Full
	default:
		s.blockLocked(r)
		return Blocked
	}
}

// AddUncommitted adjusts the number of q's writes that await their commit. The queue is paused while that number is
// at Options.MaxUncommitted.
func (s *Scheduler) AddUncommitted(q *Queue, delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q.uncommitted += delta
	s.markRunnableLocked(q)
	s.startWorkersLocked()
}

// Close rejects new and blocked requests, and waits for the queued ones to be written. If ctx is done first, it also
// rejects the requests that remain in queues.
func (s *Scheduler) Close(ctx context.Context, queues []*Queue) {
	var rejected list.List[Request]
	s.mu.Lock()
	s.closed = true
	for s.blocked.Len() > 0 {
		r := s.blocked.Front().blocked.Front().blocked.Front()
		s.unblockLocked(r)
		rejected.PushBack(r, &r.node)
	}
	if s.timer != nil {
		s.timer.Stop()
	}
	s.mu.Unlock()
	rejectAll(&rejected, Closed)

	stop := context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.idle.Broadcast()
	})
	defer stop()
	s.mu.Lock()
	for ctx.Err() == nil && s.disk.running+s.memory.running+s.queued > 0 {
		s.idle.Wait()
	}
	for _, q := range queues {
		for q.queued.Len() > 0 {
			r := q.pop()
			s.releaseLocked(q.tenant, r.User, r.Bytes)
			rejected.PushBack(r, &r.node)
		}
	}
	s.mu.Unlock()
	rejectAll(&rejected, Closed)
	s.wg.Wait()
}

// rejectAll removes and rejects every request in l. The caller must not hold the scheduler's lock.
func rejectAll(l *list.List[Request], reason Status) {
	for l.Len() > 0 {
		l.PopFront().Job.Reject(reason)
	}
}
