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
	"github.com/felixlog/felix/metadata"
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

// Publish passes p to the leader of shard id without blocking. Calls must not overlap.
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
	if memory := l.memory; p.queuedBytes == 0 {
		if !memory.Admit(1) {
			return false
		}
		p.queuedBytes = int64(p.Batch.Cap())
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
			delete(l.lanes, l.id)
		}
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
	slices.SortFunc(l.queue, func(a, b *Publish) int { return cmp.Compare(a.seq, b.seq) })
	rewound, arrived := l.rewind, l.queue[0].Admitted
	l.rewind = false
	l.mu.Unlock()
	if rewound {
		l.r.pause(arrived)
	}
	l.dispatch(l.r.leaders.AwaitShard(context.Background(), l.id, arrived))
}

// dispatch publishes the queue to shard. If the lookup of the shard failed with err, it forwards or rejects one group.
func (l *lane) dispatch(shard *broker.Shard, err error) {
	r := l.r
	to, remote := r.OtherLeader(err)
	l.mu.Lock()
	for more := true; more; more = err == nil && !l.rewind && len(l.queue) > 0 {
		group, written := l.popGroupLocked(), l.written
		l.mu.Unlock()
		forwarded := group[:0]
		for _, p := range group {
			switch {
			case p.seq < written || r.opts.Now().Sub(p.Admitted) > r.Timeout():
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
			l.forward(to, forwarded)
		}
		l.mu.Lock()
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
	requeued := p.Batch != nil && l.r.mayRetry(res.Err, p.Admitted) && l.enqueueLocked(p)
	if l.rewind = l.rewind || requeued; !Misrouted(res.Err) {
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

var publishMethod = NewMethod[publishes, publishResult]("Streams.Publish")

// publishes holds one record batch per forwarded publish, and its size for quotas.
type publishes struct {
	Batches      [][]byte
	PayloadBytes []int
}

// Size implements Batch.
func (p publishes) Size() (requests int, bytes int64) {
	for _, batch := range p.Batches {
		bytes += int64(len(batch))
	}
	return len(p.Batches), bytes
}

type publishResult struct {
	Err         error
	Offset      ids.Offset
	TimestampMs int64 `rpc:"-"`
}

// servePublishes submits forwarded publishes in order and waits for all of their results.
func (r *Router) servePublishes(
	ctx context.Context, client *auth.Identity, topic *metadata.Topic, partition int32, req publishes,
) ([]publishResult, error) {
	caller := r.opts.Caller(client)
	switch {
	case len(req.Batches) != len(req.PayloadBytes):
		return nil, ErrMalformed
	case topic.Internal, topic.Tenant != caller.Tenant, !caller.Allowed(broker.StreamPublish, topic.Namespace, topic.Name):
		return nil, ErrForbidden
	}
	shard, err := r.leaders.AwaitShard(ctx, topic.Shard(partition), time.Time{})
	if err != nil {
		return nil, err
	}
	return r.submit(ctx, caller, shard, req, publishRules{})
}

// PublishLocally appends an uncompressed batch, which the caller must have authorized, and waits for its commit.
// payloadBytes counts against the quotas. The results are those of broker.PublishResult.
// It obeys min.insync.replicas. For admitted, see broker.Publication.
func (r *Router) PublishLocally(
	ctx context.Context, caller *broker.Caller, shard *broker.Shard, batch []byte, payloadBytes int, admitted bool,
) (_ ids.Offset, timestampMs int64, _ error) {
	rules := publishRules{requireInSync: true, admitted: admitted}
	results, err := r.submit(ctx, caller, shard, publishes{[][]byte{batch}, []int{payloadBytes}}, rules)
	if err != nil {
		return ids.NoOffset, 0, err
	}
	return results[0].Offset, results[0].TimestampMs, results[0].Err
}

// publishRules holds the fields of broker.Publication that depend on the protocol.
type publishRules struct{ requireInSync, admitted bool }

func (r *Router) submit(
	ctx context.Context, caller *broker.Caller, shard *broker.Shard, req publishes, rules publishRules,
) ([]publishResult, error) {
	results, done := make([]publishResult, len(req.Batches)), make(chan struct{}, len(req.Batches))
	for i, batch := range req.Batches {
		p := &broker.Publication{
			Caller: caller, Shard: shard, Bytes: req.PayloadBytes[i], Mode: broker.OnCommit, Expected: ids.NoOffset,
			RequireInSync: rules.requireInSync, Admitted: rules.admitted,
			Done: func(_ *broker.Publication, res broker.PublishResult) {
				results[i] = publishResult{res.Err, res.Offset, res.TimestampMs}
				done <- struct{}{}
			},
		}
		checked, err := recordbatch.Validate(batch, recordbatch.ValidateOptions{LogAppendTime: true})
		if h := checked.Header; err != nil || h.IsControl() || h.IsTransactional() || checked.FixOffsets || p.Bytes < 0 {
			p.Done(p, broker.PublishResult{Err: ErrMalformed})
			continue
		}
		p.Batch, p.Records = r.opts.Pool.Get(len(batch)), int(checked.Header.RecordCount)
		p.Batch.Shrink(copy(p.Batch.Bytes(), batch))
		p.HasHeaders = checked.HasHeaders
		r.opts.Broker.Publish(p)
	}
	for range results {
		select {
		case <-done:
		case <-ctx.Done():
			return nil, broker.ErrUnacknowledged
		}
	}
	return results, nil
}
