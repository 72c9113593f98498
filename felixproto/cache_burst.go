package felixproto

import (
	"context"
	"sync"

	"github.com/felixlog/felix/cache/service"
	"github.com/felixlog/felix/felixproto/wire"
)

const (
	// maxCacheBurst limits the cache requests that one stream executes together. It is within route.MaxBatch.
	maxCacheBurst = 128
	// cacheBurstBytes is the size of the read buffer and of the writes of a stream that pipelines cache requests.
	cacheBurstBytes = 32 << 10
)

// cacheBurst is the memory for the cache requests that a stream executes together, and for their responses.
type cacheBurst struct {
	calls     []cacheCall
	pointers  []*service.Call
	responses []byte
}

// The streams share the memory, so that an idle one holds none.
var cacheBursts = sync.Pool{New: func() any { return new(cacheBurst) }}

func (b *cacheBurst) release() {
	clear(b.calls)
	clear(b.pointers)
	b.calls, b.pointers = b.calls[:0], b.pointers[:0]
	cacheBursts.Put(b)
}

// handleCacheCalls executes first together with the cache requests that have already arrived after it. Requests for
// one key take effect in order. All responses stay in request order, because an error response has no request ID.
func (st *stream) handleCacheCalls(ctx context.Context, first *cacheCall) {
	b := cacheBursts.Get().(*cacheBurst)
	defer b.release()
	b.calls = append(b.calls, *first)
	st.readCacheBurst(b)
	for i := range b.calls {
		c := &b.calls[i]
		b.pointers = append(b.pointers, &c.Call)
		if c.Done {
			continue
		}
		if err := st.sess.prepareCacheCall(ctx, c); err != nil {
			c.Done, c.Err = true, markReadRetryable(err) // nothing was written
		}
	}
	if len(b.calls) > 1 {
		st.c.s.opts.Caches.Do(ctx, st.sess.identity, b.pointers...)
		defer st.frames.grow(cacheBurstBytes)
	}
	for i := range b.calls {
		c := &b.calls[i]
		if !c.Done || len(b.responses) >= cacheBurstBytes*3/4 {
			b.responses = st.sendBuffer(b.responses)
			st.waitForCapacity() // a stopping stream still responds to the requests that it has read
		}
		if !c.Done {
			st.handleCacheCall(ctx, c)
			continue
		}
		if b.responses == nil {
			b.responses = make([]byte, 0, min((len(b.calls)-i)*c.responseBytes(), cacheBurstBytes))
		}
		b.responses = st.appendCacheResponse(b.responses, c)
	}
	b.responses = st.sendBuffer(b.responses)
}

// responseBytes estimates the size of the response to c.
func (c *cacheCall) responseBytes() int {
	if c.Result.Value == nil || c.binary {
		return 64 + len(c.Result.Value)
	}
	return 192 + len(c.Key) + len(c.Result.Value)*4/3
}

// readCacheBurst consumes buffered frames up to the first that is not a valid cache request. It does not block.
func (st *stream) readCacheBurst(b *cacheBurst) {
	for len(b.calls) < maxCacheBurst {
		h, payload, ok := st.frames.peek(st.c.s.opts.MaxFrame)
		if ok && b.calls[0].binary && h.Flags == wire.FlagRecords {
			b.calls = append(b.calls, cacheCall{})
			st.sess.parseCacheFrame(&b.calls[len(b.calls)-1], payload)
			st.frames.skip(payload)
			continue
		}
		if !ok || h.Flags != 0 {
			return
		}
		m, err := wire.ParseRequest(payload)
		c := newCacheCall(m)
		if err != nil || c == nil {
			return
		}
		st.frames.skip(payload)
		b.calls = append(b.calls, *c)
	}
}
