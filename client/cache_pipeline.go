package client

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/stall"
)

const (
	// cacheLanes is the number of pipelined streams for cache requests.
	cacheLanes = 32
	// laneBurst is the number of similar calls that share a lane before another is used. The server executes the
	// requests that arrive together as one batch.
	laneBurst = 128
	// pipelineDepth limits the requests that await a response on one stream.
	pipelineDepth = 256
	// pipelineWriteBytes is the size at which a write takes no further requests.
	pipelineWriteBytes = 32 << 10
	// largeRequestBytes is the size above which the server may stop reading a request until it has memory. Such requests
	// share one lane. On several lanes, the waiting ones would fill the connection's flow-control window and block the
	// one that holds the memory.
	largeRequestBytes = 64 << 10
)

// laneSet holds a connection's pipelines for one kind of request.
type laneSet struct {
	lanes [cacheLanes]cacheLane
	calls atomic.Int32 // in progress
}

// cacheLane holds one pipeline, which is opened on demand and replaced after a failure.
type cacheLane struct {
	calls    atomic.Int32  // in progress
	class    atomic.Uint64 // hash of the latest callClass
	init     sync.Once
	lock     chan struct{} // held while opening; a channel so that waiting can be canceled
	pipeline atomic.Pointer[pipeline]
}

// callClass identifies calls that wait for the same events, and so lose little by sharing a lane.
type callClass struct {
	scope  wire.CacheScope
	shard  int
	isRead bool
}

var callClassSeed = maphash.MakeSeed()

// pipeline sends requests on one stream without waiting for earlier responses, which arrive in request order.
type pipeline struct {
	rs       *requestStream
	ctx      context.Context //nolint:containedctx // ends when the stream fails
	fail     context.CancelCauseFunc
	requests chan pipelinedCall
	sent     chan chan wire.Message
	retired  atomic.Bool // new calls must open another stream
}

type pipelinedCall struct {
	frame    []byte
	response chan wire.Message
}

// roundTrip makes one attempt on a pipeline, whose stream offers features. Unless mayOpen is set, it returns errNotOpen
// instead of opening one. The caller counts itself in s.calls.
func (s *laneSet) roundTrip(
	ctx context.Context, cn *conn, call *cacheCall, features wire.Features, mayOpen bool,
) (wire.Message, error) {
	lane := s.chooseLane(len(call.frame), call.callClass)
	if !mayOpen && !lane.pipeline.Load().usable() {
		return nil, errNotOpen
	}
	lane.calls.Add(1)
	defer lane.calls.Add(-1)
	p, err := lane.open(ctx, cn, features, &s.calls)
	if err != nil {
		return nil, &notSentError{err}
	}
	m, err := p.roundTrip(ctx, call)
	if (needsNewToken(err) || rejectsToken(m)) && !p.retired.Swap(true) {
		_ = p.rs.q.SetReadDeadline(time.Now().Add(cn.c.cfg.RequestTimeout)) // ends it after the calls in flight
	}
	return m, err
}

// chooseLane returns a lane that carries calls of the same class and has capacity, or else the least busy lane.
func (s *laneSet) chooseLane(size int, class callClass) *cacheLane {
	best, hash := &s.lanes[0], maphash.Comparable(callClassSeed, class)
	if size > largeRequestBytes {
		best.class.Store(0)
		return best
	}
	for i := range s.lanes {
		lane := &s.lanes[i]
		calls := lane.calls.Load()
		// The server batches only the requests that fit in its read buffer.
		if lane.class.Load() == hash && calls < laneBurst && int(calls+1)*size <= pipelineWriteBytes {
			return lane
		}
		if calls < best.calls.Load() {
			best = lane
		}
	}
	best.class.Store(hash)
	return best
}

// open returns the lane's pipeline, opening one if necessary. calls is the argument for writeLoop.
func (l *cacheLane) open(
	ctx context.Context, cn *conn, features wire.Features, calls *atomic.Int32,
) (*pipeline, error) {
	if p := l.pipeline.Load(); p.usable() {
		return p, nil
	}
	l.init.Do(func() { l.lock = make(chan struct{}, 1) })
	select {
	case l.lock <- struct{}{}:
		defer func() { <-l.lock }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if p := l.pipeline.Load(); p.usable() {
		return p, nil
	}
	rs, err := cn.openStream(ctx, streamOptions{flags: defaultFlags, features: features})
	if err != nil {
		return nil, err
	}
	p := &pipeline{
		rs:       rs,
		requests: make(chan pipelinedCall, laneBurst), sent: make(chan chan wire.Message, pipelineDepth),
	}
	c := cn.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	p.ctx, p.fail = context.WithCancelCause(c.ctx)
	c.wg.Go(func() {
		var reading sync.WaitGroup
		reading.Go(func() {
			p.fail(p.readLoop())
			rs.abort()
		})
		p.writeLoop(calls)
		reading.Wait()
		p.wakeCallers()
	})
	l.pipeline.Store(p)
	return p, nil
}

func (p *pipeline) usable() bool { return p != nil && p.ctx.Err() == nil && !p.retired.Load() }

func (p *pipeline) roundTrip(ctx context.Context, call *cacheCall) (wire.Message, error) {
	pool := &p.rs.cn.c.responseWaiters
	w, ok := pool.Get().(*responseWaiter)
	if !ok {
		w = newResponseWaiter()
	}
	stall.Watch(ctx, &p.rs.progress)
	w.setDeadline(call.deadline)
	if err := p.enqueue(ctx, call, w); err != nil {
		w.stop()
		return nil, err
	}
	// After a failure, wakeCallers may have finished before the request was queued.
	var m wire.Message
	for waiting := p.ctx.Err() == nil; waiting; {
		select {
		case m = <-w.response:
			waiting = m == nil && p.extend(call, w)
		case <-ctx.Done():
			waiting = false
		}
	}
	if m != nil {
		if len(call.frame) >= stall.MarkBytes {
			p.rs.progress.Mark() // the calls after this one have waited for its upload
		}
		if w.setDeadline(time.Time{}); len(w.response) == 0 { // otherwise the deadline has passed too
			pool.Put(w)
		}
		return m, nil
	}
	for w.stop(); m == nil && len(w.response) > 0; {
		m = <-w.response
	}
	if m != nil {
		return m, nil
	}
	err := cmp.Or(context.Cause(ctx), context.Cause(p.ctx), p.rs.timeoutError(call))
	return nil, markOutcomeUnknown(ctx, err, call.isRead)
}

// extend restarts the timer of w, and reports whether it has, if the stream is still transferring the frame of call or
// of an earlier one. Responses arrive in order, so this cannot continue for ever.
func (p *pipeline) extend(call *cacheCall, w *responseWaiter) bool {
	deadline := p.rs.deadlineOf(call)
	if p.ctx.Err() != nil || time.Until(deadline) <= 0 {
		return false
	}
	w.setDeadline(deadline)
	return true
}

// enqueue passes a request to writeLoop. After an error, the request was not sent.
func (p *pipeline) enqueue(ctx context.Context, call *cacheCall, w *responseWaiter) error {
	request := pipelinedCall{frame: call.frame, response: w.response}
	select {
	case p.requests <- request: // much cheaper than the full select
		return nil
	default:
	}
	for {
		select {
		case p.requests <- request:
			return nil
		case <-w.response:
			if !p.extend(call, w) {
				return p.rs.timeoutError(call)
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-p.ctx.Done():
			return context.Cause(p.ctx)
		}
	}
}

// wakeCallers ends the calls of a failed pipeline, whose loops have returned. They do not wait for p.ctx themselves,
// because locking its channel would be a large part of their cost.
func (p *pipeline) wakeCallers() {
	for {
		select {
		case response := <-p.sent:
			response <- nil
		case call := <-p.requests:
			call.response <- nil
		default:
			return
		}
	}
}

// writeLoop combines the requests that are waiting into one write. calls counts the calls in progress on all lanes.
func (p *pipeline) writeLoop(calls *atomic.Int32) {
	var combined []byte
	mark := func() {
		// While an earlier request awaits its response, sending a later one says nothing about the server.
		if len(p.sent) <= 1 {
			p.rs.progress.Mark()
		}
	}
	for {
		var call pipelinedCall
		select {
		case call = <-p.requests:
		case <-p.ctx.Done():
			return
		}
		// A caller reuses a small frame once it has the response, so the frame is copied before readLoop knows the call.
		frames := call.frame
		if len(frames) < pipelineWriteBytes {
			frames = append(combined[:0], frames...)
		}
		select {
		case p.sent <- call.response:
		case <-p.ctx.Done():
			call.response <- nil
			return
		}
		if calls.Load() > 1 {
			// The scheduler runs this goroutine directly after the caller that woke it. Let the other callers send first.
			runtime.Gosched()
		}
		for more := true; more && len(frames) < pipelineWriteBytes && len(p.sent) < cap(p.sent); {
			select {
			case call = <-p.requests:
				frames = append(frames, call.frame...)
				p.sent <- call.response
			default:
				more = false
			}
		}
		if len(call.frame) < pipelineWriteBytes { // otherwise frames is large, and may belong to the caller
			combined = frames
		}
		if err := p.rs.writeMarking(p.ctx, frames, mark); err != nil {
			// Let readLoop end the pipeline, because a server that stops reading still responds to earlier requests.
			p.retired.Store(true)
			_ = p.rs.q.SetReadDeadline(time.Now().Add(p.rs.cn.c.cfg.RequestTimeout))
			return
		}
	}
}

func (p *pipeline) readLoop() error {
	for {
		m, err := p.rs.readMessage(p.ctx)
		if err != nil {
			return err
		}
		if isDraining(m) || isRevoked(m) {
			return responseError(m)
		}
		if cap(p.rs.buf) > pipelineWriteBytes {
			p.rs.buf = nil // do not keep a large buffer on an idle stream
		}
		select {
		case response := <-p.sent:
			response <- m
		default:
			return fmt.Errorf("%w: unsolicited %s", ErrProtocol, wire.TypeOf(m))
		}
	}
}
