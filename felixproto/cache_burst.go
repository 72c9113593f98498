package felixproto

import (
	"context"

	"github.com/felixlog/felix/cache/service"
	"github.com/felixlog/felix/felixproto/wire"
)

const (
	// maxCacheBurst limits the cache requests that one stream executes together.
	maxCacheBurst = 64
	// cacheBurstBytes is the size of the read buffer and of the writes of a stream that pipelines cache requests.
	cacheBurstBytes = 32 << 10
)

// handleCacheCalls executes first together with the cache requests that have already arrived after it. Requests for
// one key take effect in order. All responses stay in request order, because an error response has no request ID.
func (st *stream) handleCacheCalls(ctx context.Context, first *cacheCall) {
	calls := st.readCacheBurst(first)
	burst := make([]*service.Call, len(calls))
	for i, c := range calls {
		burst[i] = &c.Call
		if c.Done {
			continue
		}
		if err := st.sess.prepareCacheCall(ctx, c); err != nil {
			c.Done, c.Err = true, markReadRetryable(err) // nothing was written
		}
	}
	if len(calls) > 1 {
		st.c.s.opts.Caches.Do(ctx, st.sess.identity, burst...)
		defer st.frames.grow(cacheBurstBytes)
	}
	var frames []byte
	for i, c := range calls {
		if !c.Done || len(frames) >= cacheBurstBytes*3/4 {
			st.send(frames)
			frames = nil
			st.waitForCapacity() // a stopping stream still responds to the requests that it has read
		}
		if !c.Done {
			st.handleCacheCall(ctx, c)
			continue
		}
		if frames == nil {
			frames = make([]byte, 0, min((len(calls)-i)*c.responseBytes(), cacheBurstBytes))
		}
		frames = st.appendCacheResponse(frames, c)
	}
	st.send(frames)
}

// responseBytes estimates the size of the response to c.
func (c *cacheCall) responseBytes() int {
	if c.Result.Value == nil || c.binary {
		return 64 + len(c.Result.Value)
	}
	return 192 + len(c.Key) + len(c.Result.Value)*4/3
}

// readCacheBurst consumes buffered frames up to the first that is not a valid cache request. It does not block.
func (st *stream) readCacheBurst(first *cacheCall) []*cacheCall {
	calls := []*cacheCall{first}
	for len(calls) < maxCacheBurst {
		h, payload, ok := st.frames.peek(st.c.s.opts.MaxFrame)
		if ok && first.binary && h.Flags == wire.FlagRecords {
			calls = append(calls, st.parseCacheFrame(payload))
			st.frames.skip(payload)
			continue
		}
		if !ok || h.Flags != 0 {
			break
		}
		m, err := wire.ParseRequest(payload)
		c := newCacheCall(m)
		if err != nil || c == nil {
			break
		}
		st.frames.skip(payload)
		calls = append(calls, c)
	}
	return calls
}
