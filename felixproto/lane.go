package felixproto

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// maxForwardBytes is the size at which a forwarded request takes no further publishes.
const maxForwardBytes = 1 << 20

var errForwardQueueFull = &errcode.OverloadError{Reason: errcode.PublishQueueFull, RetryAfter: defaultRetryAfter}

// laneSet holds a QUIC stream's lanes. The zero value is empty.
type laneSet struct {
	mu      sync.Mutex // also guards the lanes; a leaf lock
	lanes   map[ids.ShardID]*lane
	lastSeq uint64
}

// lane keeps one QUIC stream's publishes to one shard in order across leadership changes. It exists only in a cluster,
// and only while it has publishes.
//
// While the shard is local, publishes go straight to the broker. Otherwise they queue, and a goroutine waits for a
// leader and passes them on in groups. A misrouted publish returns to the queue, which then pauses until nothing is in
// flight (go-back-N).
type lane struct {
	st *stream
	id ids.ShardID

	queue    []*pendingPublish
	inFlight int    // publishes that were passed on and have no result yet
	running  bool   // run is active
	rewind   bool   // a publish has returned to the queue
	written  uint64 // seq of the last publish that may have been written; earlier ones must not be repeated
}

// routePublish passes p to the leader of shard id without blocking. p.Shard is nil unless the shard is served locally.
func (st *stream) routePublish(id ids.ShardID, p *pendingPublish) {
	set := &st.lanes
	set.mu.Lock()
	l := set.lanes[id]
	if l == nil {
		if set.lanes == nil {
			set.lanes = map[ids.ShardID]*lane{}
		}
		l = &lane{st: st, id: id}
		set.lanes[id] = l
	}
	set.lastSeq++
	p.lane, p.seq, p.KeepIfHoldable = l, set.lastSeq, true
	if p.Shard != nil && len(l.queue) == 0 && !l.running {
		l.inFlight++
		set.mu.Unlock()
		st.c.s.opts.Broker.Publish(&p.Publication)
		return
	}
	queued := l.enqueueLocked(p)
	l.advanceAndUnlock()
	if !queued {
		l.finish(p, broker.PublishResult{Offset: ids.NoOffset, Err: errForwardQueueFull})
	}
}

// enqueueLocked charges p's batch and its forwarded copy, and queues p. It returns false if the memory is exhausted.
func (l *lane) enqueueLocked(p *pendingPublish) bool {
	if memory := l.st.c.s.forwardMemory; p.queuedBytes == 0 {
		if !memory.Admit(1) {
			return false
		}
		p.queuedBytes = 2 * int64(p.Batch.Cap())
		memory.Charge(p.queuedBytes)
	}
	l.queue = append(l.queue, p)
	return true
}

// advanceAndUnlock starts run, or deletes an empty lane, once nothing is in flight.
func (l *lane) advanceAndUnlock() {
	start := false
	if l.inFlight == 0 && !l.running {
		start = len(l.queue) > 0
		if l.running = start; !start {
			delete(l.st.lanes.lanes, l.id)
		}
	}
	l.st.lanes.mu.Unlock()
	if start && !l.st.c.s.tasks.start(l.run) {
		l.dispatch(nil, broker.ErrDraining)
	}
}

// run finds the shard's leader and dispatches the queue. It continues after the client disconnects, because
// fire-and-forget publishers do not wait.
func (l *lane) run() {
	s := l.st.c.s
	l.st.lanes.mu.Lock()
	slices.SortFunc(l.queue, func(a, b *pendingPublish) int { return cmp.Compare(a.seq, b.seq) })
	rewound, arrived := l.rewind, l.queue[0].admittedAt
	l.rewind = false
	l.st.lanes.mu.Unlock()
	if rewound {
		s.pauseBeforeReroute(arrived)
	}
	l.dispatch(s.opts.Broker.AwaitShard(context.Background(), l.id, arrived))
}

// dispatch publishes the queue to shard. If the lookup of the shard failed with err, it forwards or rejects one group.
func (l *lane) dispatch(shard *broker.Shard, err error) {
	s := l.st.c.s
	to, remote := s.otherLeader(err)
	l.st.lanes.mu.Lock()
	for more := true; more; more = err == nil && !l.rewind && len(l.queue) > 0 {
		group, written := l.popGroupLocked(), l.written
		l.st.lanes.mu.Unlock()
		forwarded := group[:0]
		for _, p := range group {
			switch {
			case p.seq < written || s.opts.Now().Sub(p.admittedAt) > s.forwardTimeout():
				l.reject(p, broker.ErrMoving)
			case err == nil:
				p.Shard, p.Arrived = shard, s.opts.Now()
				s.opts.Broker.Publish(&p.Publication)
			case remote && p.forwardable():
				forwarded = append(forwarded, p)
			default:
				l.reject(p, err)
			}
		}
		if len(forwarded) > 0 {
			l.forward(to, forwarded)
		}
		l.st.lanes.mu.Lock()
	}
	l.running = false
	l.advanceAndUnlock()
}

// popGroupLocked moves as many publishes as fit in one forwarded request from the queue into flight.
func (l *lane) popGroupLocked() []*pendingPublish {
	n := 0
	for size := 0; n < min(len(l.queue), maxForwardBodies) && size < maxForwardBytes; n++ {
		size += l.queue[n].bytes
	}
	group := l.queue[:n:n]
	l.queue = l.queue[n:]
	l.inFlight += n
	return group
}

// forwardable reports whether p is a plain publish. The protocol redirects all other writes to a stream.
func (p *pendingPublish) forwardable() bool {
	return p.Producer == 0 && p.format != ackConditional && p.format != ackCommit
}

// forward sends group to the leader in one request and waits for the results.
func (l *lane) forward(to *errcode.NotLeaderError, group []*pendingPublish) {
	req := &forwardRequest{Batches: make([][]byte, len(group)), PayloadBytes: make([]int, len(group))}
	for i, p := range group {
		req.PayloadBytes[i], req.Batches[i] = p.Bytes, p.Batch.Bytes()
		recordbatch.UpdateCRC(req.Batches[i])
	}
	results, err := l.st.forward(context.Background(), l.id, to, req)
	owner, _ := l.st.c.s.redirectOf(to)
	for i, p := range group {
		res := broker.PublishResult{Offset: ids.NoOffset, Err: err}
		switch {
		case err != nil:
		case results[i].Err != nil:
			res.Err = results[i].Err
		default:
			res.Offset, p.owner = results[i].Offset, wire.Some(owner)
		}
		l.onResult(p, res)
	}
}

// onResult completes a publish that was in flight, or returns it to the queue. It never blocks.
func (l *lane) onResult(p *pendingPublish, res broker.PublishResult) {
	misrouted := isMisrouted(res.Err)
	l.st.lanes.mu.Lock()
	l.inFlight--
	requeued := misrouted && p.Batch != nil && l.st.c.s.mayReroute(p.admittedAt) && l.enqueueLocked(p)
	if l.rewind = l.rewind || requeued; !misrouted {
		l.written = max(l.written, p.seq)
	}
	l.advanceAndUnlock()
	if !requeued {
		l.finish(p, res)
	}
}

// reject fails a publish that dispatch has not passed on.
func (l *lane) reject(p *pendingPublish, err error) {
	l.st.lanes.mu.Lock()
	l.inFlight--
	l.st.lanes.mu.Unlock()
	l.finish(p, broker.PublishResult{Offset: ids.NoOffset, Err: err})
}

// finish releases p's memory and sends its ack.
func (l *lane) finish(p *pendingPublish, res broker.PublishResult) {
	if p.forwardable() {
		res.Err = asUnavailable(res.Err)
	}
	if res.Err != nil && p.format == ackNone && p.Batch != nil { // otherwise the broker has counted it
		l.st.c.s.recordDroppedPublish(l.st, res.Err)
	}
	if p.queuedBytes > 0 {
		l.st.c.s.forwardMemory.Release(p.queuedBytes)
	}
	p.Batch.Release()
	p.acknowledge(res)
}
