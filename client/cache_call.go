package client

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/stall"
)

// cacheCall is an encoded cache request.
type cacheCall struct {
	callClass
	frame    []byte
	deadline time.Time // from RequestTimeout
}

// errNotOpen means that an attempt would have to open a stream, but was not allowed to.
var errNotOpen = errors.New("no open stream")

func isCacheText(s string) bool { return len(s) <= wire.MaxCacheKeyBytes && utf8.ValidString(s) }

// call names c in m and sends it.
func (c *Cache) call(ctx context.Context, m *wire.CacheCall, isRead bool) (*wire.CacheResult, error) {
	m.Namespace, m.Cache = c.scope.Namespace, c.scope.Cache
	to := cacheTarget{key: m.Key}
	if m.Op == wire.OpScan || m.Op == wire.OpCounterScan {
		to.shard = wire.Some(m.Shard)
	}
	valid := isCacheText(m.Key) && isCacheText(m.Namespace) && isCacheText(m.Cache)
	for i := range m.Steps {
		to.key, valid = m.Steps[i].Key, valid && isCacheText(m.Steps[i].Key)
	}
	if !valid {
		return nil, errInvalidKey
	}
	buffer := cacheFrames.Get().(*[]byte)
	*buffer = m.Append((*buffer)[:0])
	result, err := cacheRequest(ctx, c, to, isRead, buffer)
	if err != nil {
		return nil, cacheAccess(cachePermission(m), c.scope).explain(err)
	}
	return result, nil
}

// cacheFrames holds buffers for requests that are smaller than pipelineWriteBytes.
var cacheFrames = sync.Pool{New: func() any { return new([]byte) }}

// cacheRequest sends the frame in buffer, which it takes over, to a shard's leader. A write is retried only if it was
// certainly not applied.
func cacheRequest(
	ctx context.Context, cache *Cache, to cacheTarget, isRead bool, buffer *[]byte,
) (a *wire.CacheResult, err error) {
	c, frame := cache.c, *buffer
	if len(frame) > wire.DefaultMaxFrameBytes {
		return a, fmt.Errorf("%w: a request of %d bytes", ErrTooLarge, len(frame))
	}
	call := cacheCall{callClass{scope: cache.scope, isRead: isRead}, frame, time.Now().Add(c.cfg.RequestTimeout)}
	// A request context costs as much as the rest of a call, so try an open stream without one.
	var owner string
	owner, call.shard = cache.ownerOf(ctx, to)
	first := errNotOpen
	if cn := c.openConnection(owner); cn != nil {
		a, first = expect[*wire.CacheResult](cn.forShortCalls(ctx).cacheRoundTrip(ctx, &call, false))
		if first == nil {
			// Only this case reuses the buffer. After a failed attempt, a pipeline may still be reading it.
			if cap(frame) < pipelineWriteBytes {
				cacheFrames.Put(buffer)
			}
			return a, nil
		}
	}
	ctx, cancel := c.timeoutContext(ctx, time.Until(call.deadline))
	defer cancel()
	deadline := call.deadline
	pausedBefore, _ := c.clock.Paused()
	err = c.retry(ctx, isRead, func() error {
		if err := first; !errors.Is(err, errNotOpen) {
			first = errNotOpen
			return err
		}
		owner, call.shard = cache.ownerOf(ctx, to)
		cn, err := c.connectAny(ctx, owner, roleRequests, 0)
		if err == nil {
			paused, _ := c.clock.Paused() // lookups count as little as they do for ctx
			call.deadline = deadline.Add(min(paused-pausedBefore, stall.MaxPause))
			a, err = expect[*wire.CacheResult](cn.forShortCalls(ctx).cacheRoundTrip(ctx, &call, true))
		}
		return err
	})
	return a, err
}

// openConnection returns the healthy request connection to addr, or to the preferred server if addr is empty. It
// returns nil if there is none.
func (c *Client) openConnection(addr string) *conn {
	c.mu.Lock()
	if addr == "" {
		addr = c.servers[c.preferred]
	}
	s, closed := c.slots[slotKey{addr, roleRequests, 0}], c.closed
	c.mu.Unlock()
	if s == nil || closed {
		return nil
	}
	if cn := s.cn.Load(); cn != nil && cn.healthy() {
		return cn
	}
	return nil
}

// cacheRoundTrip makes one attempt. Unless mayOpen is set, it returns errNotOpen instead of opening a stream.
func (cn *conn) cacheRoundTrip(ctx context.Context, call *cacheCall, mayOpen bool) (wire.Message, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	defer cn.cacheLanes.calls.Add(-1)
	if cn.cacheLanes.calls.Add(1) == 1 && cn.tcp && len(call.frame) <= pipelineWriteBytes {
		return cn.soloRoundTrip(ctx, call, mayOpen)
	}
	return cn.cacheLanes.roundTrip(ctx, cn, call, defaultFeatures, mayOpen)
}

func rejectsToken(m wire.Message) bool {
	_, failed := m.(*wire.Error)
	return failed && needsNewToken(responseError(m))
}

// soloRoundTrip executes the connection's only cache call on the calling goroutine. Over TCP, passing it to a
// pipeline's goroutines and back would take longer than the round trip.
func (cn *conn) soloRoundTrip(ctx context.Context, call *cacheCall, mayOpen bool) (m wire.Message, err error) {
	rs := cn.soloStream.Swap(nil)
	if rs != nil && rs.q.Context().Err() != nil { // the server has ended it
		rs.abort()
		rs = nil
	}
	if rs == nil && !mayOpen {
		return nil, errNotOpen
	}
	if rs == nil {
		if rs, err = cn.openStream(ctx, streamOptions{flags: defaultFlags, features: defaultFeatures}); err != nil {
			return nil, err
		}
	}
	stop := func() bool { return true }
	if ctx.Done() != nil {
		stop = rs.abortOnDone(ctx)
	}
	rs.readTimeout = cn.c.cfg.RequestTimeout
	_ = rs.q.SetReadDeadline(call.deadline)
	_ = rs.write(ctx, call.frame) // if the server has stopped reading, its response has the reason
	m, err = rs.readMessage(ctx)
	if cap(rs.buf) > pipelineWriteBytes {
		rs.buf = nil
	}
	if stop() && err == nil && !isDraining(m) && !rejectsToken(m) {
		cn.soloStream.Store(rs)
		return m, nil
	}
	rs.abort()
	switch {
	case err == nil:
		return m, nil
	case cn.c.ctx.Err() != nil:
		err = ErrClosed
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = rs.timeoutError(call)
	}
	return nil, markOutcomeUnknown(ctx, err, call.isRead)
}

// deadlineOf returns the deadline of call, which the progress of a large frame on the stream extends.
func (rs *requestStream) deadlineOf(call *cacheCall) time.Time {
	if extended := rs.progress.Last().Add(rs.cn.c.cfg.RequestTimeout); extended.After(call.deadline) {
		return extended
	}
	return call.deadline
}

// timeoutError returns the error of a call that has reached its deadline.
func (rs *requestStream) timeoutError(call *cacheCall) error {
	if rs.deadlineOf(call).After(call.deadline) {
		return stall.Error(rs.cn.c.cfg.RequestTimeout, context.DeadlineExceeded)
	}
	return context.DeadlineExceeded
}
