package client

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

const (
	// cacheLanes is the number of QUIC streams for cache requests. The server works on one request per stream.
	cacheLanes = 32
	// pipelineDepth limits the requests that await a response on one stream.
	pipelineDepth = 256
	// pipelineWriteBytes is the size at which a write takes no further requests.
	pipelineWriteBytes = 32 << 10
	// largeRequestBytes is the size above which the server may stop reading a request until it has memory. Such requests
	// share one lane. On several lanes, the waiting ones would fill the connection's flow-control window and block the
	// one that holds the memory.
	largeRequestBytes = 64 << 10
)

// cacheLane holds one pipeline, which is opened on demand and replaced after a failure.
type cacheLane struct {
	calls    atomic.Int32 // in progress
	init     sync.Once
	lock     chan struct{} // guards pipeline; a channel so that waiting can be canceled
	pipeline *pipeline
}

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

// cacheRequest sends m to the leader of key's shard and expects a response of type A. A write is retried only if it
// was certainly not applied.
func cacheRequest[A wire.Message](
	ctx context.Context, cache *Cache, key string, isRead bool, m wire.Message,
) (a A, err error) {
	c, frame := cache.c, wire.AppendMessage(nil, m)
	if len(frame) > c.cfg.MaxFrameBytes {
		return a, fmt.Errorf("%w: a request of %d bytes as JSON", ErrTooLarge, len(frame))
	}
	ctx, cancel := c.requestContext(ctx)
	defer cancel()
	err = c.retry(ctx, isRead, func() error {
		cn, err := c.connectAny(ctx, cache.ownerOf(ctx, key), roleRequests, 0)
		if err != nil {
			return err
		}
		lane := cn.chooseLane(len(frame))
		lane.calls.Add(1)
		defer lane.calls.Add(-1)
		p, err := lane.open(ctx, cn)
		if err != nil {
			return err
		}
		if a, err = expect[A](p.roundTrip(ctx, frame, isRead)); needsNewToken(err) && !p.retired.Swap(true) {
			_ = p.rs.q.SetReadDeadline(time.Now().Add(c.cfg.RequestTimeout)) // ends it after the calls in flight
		}
		return err
	})
	return a, err
}

// chooseLane returns the least busy lane that may carry a request of the given size.
func (cn *conn) chooseLane(size int) *cacheLane {
	lane := &cn.lanes[0]
	for i := range cn.lanes {
		if size <= largeRequestBytes && cn.lanes[i].calls.Load() < lane.calls.Load() {
			lane = &cn.lanes[i]
		}
	}
	return lane
}

// open returns the lane's pipeline, opening one if necessary.
func (l *cacheLane) open(ctx context.Context, cn *conn) (*pipeline, error) {
	l.init.Do(func() { l.lock = make(chan struct{}, 1) })
	select {
	case l.lock <- struct{}{}:
		defer func() { <-l.lock }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if p := l.pipeline; p != nil && p.ctx.Err() == nil && !p.retired.Load() {
		return p, nil
	}
	rs, err := cn.openStream(ctx, streamOptions{
		flags: defaultFlags, features: defaultFeatures | wire.FeatureCacheConditional,
	})
	if err != nil {
		return nil, err
	}
	p := &pipeline{rs: rs, requests: make(chan pipelinedCall), sent: make(chan chan wire.Message, pipelineDepth)}
	c := cn.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	p.ctx, p.fail = context.WithCancelCause(c.ctx)
	c.wg.Go(p.writeLoop)
	c.wg.Go(func() {
		p.fail(p.readLoop())
		rs.abort()
	})
	l.pipeline = p
	return p, nil
}

func (p *pipeline) roundTrip(ctx context.Context, frame []byte, isRead bool) (wire.Message, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	call := pipelinedCall{frame: frame, response: make(chan wire.Message, 1)}
	select {
	case p.requests <- call:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-p.ctx.Done():
		return nil, context.Cause(p.ctx)
	}
	select {
	case m := <-call.response:
		return m, nil
	case <-ctx.Done():
		return nil, markOutcomeUnknown(context.Cause(ctx), isRead)
	case <-p.ctx.Done():
		if len(call.response) > 0 {
			return <-call.response, nil
		}
		return nil, markOutcomeUnknown(context.Cause(p.ctx), isRead)
	}
}

// writeLoop combines the requests that are waiting into one write.
func (p *pipeline) writeLoop() {
	for {
		var call pipelinedCall
		select {
		case call = <-p.requests:
		case <-p.ctx.Done():
			return
		}
		select {
		case p.sent <- call.response:
		case <-p.ctx.Done():
			return
		}
		frames := call.frame[:len(call.frame):len(call.frame)]
		for more := true; more && len(frames) < pipelineWriteBytes && len(p.sent) < cap(p.sent); {
			select {
			case call = <-p.requests:
				p.sent <- call.response
				frames = append(frames, call.frame...)
			default:
				more = false
			}
		}
		if err := p.rs.write(p.ctx, frames); err != nil {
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
		if isDraining(m) {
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
