package route

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// maxForwardBytes is the size at which a forwarded request takes no further publishes.
const maxForwardBytes = 1 << 20

var errQueueFull = &errcode.OverloadError{Reason: errcode.PublishQueueFull, RetryAfter: maxPause}

// Publish is a broker.Publication for a shard that any node may lead. Its Shard is nil unless this node serves the
// shard. Lanes sets Done, which may be kept if the Publish is reused.
type Publish struct {
	broker.Publication
	Admitted    time.Time // the hold time counts from then
	Forwardable bool      // otherwise it fails with a redirect if another node leads the shard
	// Receiver is called once, under the rules for Publication.Done. Batch is nil if the local broker completed it.
	Receiver interface{ Complete(broker.PublishResult) }
	// ForwardedTo is set if another node accepted the publish.
	ForwardedTo *errcode.NotLeaderError

	lane        *lane
	seq         uint64 // position in the client's arrival order
	queuedBytes int64  // charged to Options.Memory
}

// Lanes keeps the publishes of one client to each shard in order across leadership changes.
type Lanes struct {
	r      *Router
	client *auth.Identity
	memory *budget.Budget // the client's account in Options.Memory
	start  func(func()) bool

	mu      sync.Mutex // also guards the lanes
	lanes   map[ids.ShardID]*lane
	lastSeq uint64
}

// NewLanes returns the Lanes for a client. start runs a function in a new goroutine, or returns false at shutdown.
func (r *Router) NewLanes(client *auth.Identity, start func(func()) bool) *Lanes {
	return &Lanes{r: r, client: client, memory: r.opts.Memory.For(client.Owner()), start: start}
}

// lane orders the publishes to one shard. It exists only in a cluster, and only while it has publishes.
//
// While the shard is local, publishes go straight to the broker. Otherwise they queue, and a goroutine waits for a
// leader and passes them on in groups. A misrouted publish returns to the queue, which then pauses until nothing is in
// flight (go-back-N).
type lane struct {
	*Lanes
	id ids.ShardID

	queue    []*Publish
	inFlight int    // publishes that were passed on and have no result yet
	running  bool   // run is active
	rewind   bool   // a publish has returned to the queue
	written  uint64 // seq of the last publish that may have been written; earlier ones must not be repeated
}

// Publish passes p to the leader of shard id. It blocks only as broker.Broker.Publish does. Calls must not overlap.
func (s *Lanes) Publish(id ids.ShardID, p *Publish) {
	if p.Done == nil {
		p.Done = p.onResult
	}
	if !s.r.Clustered() {
		s.r.opts.Broker.Publish(&p.Publication)
		return
	}
	s.mu.Lock()
	l := s.lanes[id]
	if l == nil {
		if s.lanes == nil {
			s.lanes = map[ids.ShardID]*lane{}
		}
		l = &lane{Lanes: s, id: id}
		s.lanes[id] = l
	}
	s.lastSeq++
	p.lane, p.seq, p.KeepIfHoldable = l, s.lastSeq, true
	// p may skip the queue only if it overtakes nothing. An earlier publish is waiting if the queue has one, or if run
	// has removed one and not yet passed it on. Those in flight have reached the broker, which keeps their order.
	if p.Shard != nil && len(l.queue) == 0 && !l.running {
		l.inFlight++
		s.mu.Unlock()
		s.r.opts.Broker.Publish(&p.Publication)
		return
	}
	queued := l.enqueueLocked(p)
	l.advanceAndUnlock()
	if !queued {
		l.finish(p, broker.PublishResult{Offset: ids.NoOffset, Err: errQueueFull})
	}
}

// enqueueLocked charges p's batch and queues p. It returns false if the memory is exhausted.
func (l *lane) enqueueLocked(p *Publish) bool {
	if p.queuedBytes == 0 { // a publish that returns to the queue may be charged already
		if !l.memory.Admit(1) {
			return false
		}
		p.queuedBytes = int64(p.Batch.Cap())
		l.memory.Charge(p.queuedBytes)
	}
	l.queue = append(l.queue, p)
	return true
}

// advanceAndUnlock starts run, or deletes an empty lane, once nothing is in flight.
func (l *lane) advanceAndUnlock() {
	// Any publish in flight may still return to the queue, and would then belong before those that wait there.
	idle := l.inFlight == 0 && !l.running
	start := idle && len(l.queue) > 0
	switch {
	case start:
		l.running = true
	case idle:
		delete(l.lanes, l.id)
	}
	l.mu.Unlock()
	if start && !l.start(l.run) {
		l.dispatch(nil, broker.ErrDraining)
	}
}

// run finds the shard's leader and dispatches the queue. It continues after the client disconnects, because
// fire-and-forget publishers do not wait.
func (l *lane) run() {
	l.mu.Lock()
	// Misrouted publishes have joined the queue in the order of their results, and possibly after newer ones. Nothing is
	// in flight now, so sorting restores the client's order.
	slices.SortFunc(l.queue, func(a, b *Publish) int { return cmp.Compare(a.seq, b.seq) })
	rewound, arrived := l.rewind, l.queue[0].Admitted
	l.rewind = false
	l.mu.Unlock()
	if rewound {
		l.r.pause(arrived) // the metadata that misrouted them needs time to change
	}
	l.dispatch(l.r.leaders.AwaitShard(context.Background(), l.id, arrived))
}

// dispatch publishes the queue to shard. If the lookup of the shard failed with err, it forwards or rejects one group.
func (l *lane) dispatch(shard *broker.Shard, err error) {
	r := l.r
	to, remote := r.OtherLeader(err)
	l.mu.Lock()
	for {
		group, written := l.popGroupLocked(), l.written
		l.mu.Unlock()
		forwarded := group[:0]
		for _, p := range group {
			switch {
			case p.seq < written:
				// A later publish may be in the log, and p must not follow it there.
				l.reject(p, broker.ErrMoving)
			case r.opts.Now().Sub(p.Admitted) > r.Timeout():
				l.reject(p, broker.ErrMoving)
			case err == nil:
				p.Shard, p.Arrived = shard, r.opts.Now()
				r.opts.Broker.Publish(&p.Publication)
			case remote && p.Forwardable:
				forwarded = append(forwarded, p)
			default:
				l.reject(p, err)
			}
		}
		if len(forwarded) > 0 {
			// This waits for the results, because the leader could run two concurrent requests in either order.
			l.forward(to, forwarded)
		}
		l.mu.Lock()
		// A failed lookup applies to one group only, since the leader may have changed meanwhile. After a rewind, the
		// next group would overtake the publish that has returned. In both cases, run starts again once nothing is in
		// flight.
		if err != nil || l.rewind || len(l.queue) == 0 {
			break
		}
	}
	l.running = false
	l.advanceAndUnlock()
}

// popGroupLocked moves as many publishes as fit in one forwarded request from the queue into flight.
func (l *lane) popGroupLocked() []*Publish {
	n := 0
	for size := 0; n < min(len(l.queue), MaxBatch) && size < maxForwardBytes; n++ {
		size += len(l.queue[n].Batch.Bytes())
	}
	group := l.queue[:n:n]
	l.queue = l.queue[n:]
	l.inFlight += n
	return group
}

// forward sends group to the leader in one request and waits for the results.
func (l *lane) forward(to *errcode.NotLeaderError, group []*Publish) {
	req := publishes{Batches: make([][]byte, len(group)), PayloadBytes: make([]int, len(group))}
	for i, p := range group {
		req.PayloadBytes[i], req.Batches[i] = p.Bytes, p.Batch.Bytes()
		recordbatch.UpdateCRC(req.Batches[i])
	}
	results, err := publishMethod.Forward(context.Background(), l.r, l.client, l.id, to, req)
	for i, p := range group {
		res := broker.PublishResult{Offset: ids.NoOffset, Err: err}
		switch {
		case err != nil:
		case results[i].Err != nil:
			res.Err = results[i].Err
		default:
			res.Offset, p.ForwardedTo = results[i].Offset, to
		}
		p.onResult(nil, res)
	}
}

// onResult completes a publish that was in flight, or returns it to its lane's queue. It never blocks.
func (p *Publish) onResult(_ *broker.Publication, res broker.PublishResult) {
	l := p.lane
	if l == nil {
		p.Receiver.Complete(res)
		return
	}
	l.mu.Lock()
	l.inFlight--
	// Only a publish that was certainly not written is repeated, so the lane never causes a duplicate.
	requeued := p.Batch != nil && l.r.mayRetry(res.Err, p.Admitted) && l.enqueueLocked(p)
	if requeued {
		l.rewind = true
	}
	// Any result but a misrouting may mean that p is in the log. From now on, dispatch rejects earlier publishes.
	if !Misrouted(res.Err) {
		l.written = max(l.written, p.seq)
	}
	l.advanceAndUnlock()
	if !requeued {
		l.finish(p, res)
	}
}

// reject fails a publish that dispatch has not passed on.
func (l *lane) reject(p *Publish, err error) {
	l.mu.Lock()
	l.inFlight--
	l.mu.Unlock()
	l.finish(p, broker.PublishResult{Offset: ids.NoOffset, Err: err})
}

// finish releases p's memory and reports its result.
func (l *lane) finish(p *Publish, res broker.PublishResult) {
	if p.Forwardable {
		res.Err = WithoutRedirect(res.Err)
	}
	if p.queuedBytes > 0 {
		l.memory.Release(p.queuedBytes)
	}
	p.Batch.Release()
	p.Receiver.Complete(res)
}
