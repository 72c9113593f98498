package felixproto

import (
	"context"
	"sync"

	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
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
	for _, c := range calls {
		if err := st.prepareCacheCall(ctx, c); err != nil {
			c.Done, c.Err = true, markReadRetryable(err) // nothing was written
		}
	}
	if len(calls) > 1 {
		st.c.s.runLocalCacheCalls(calls)
		st.runSlowCacheCalls(ctx, calls)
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
		frames = wire.AppendMessage(frames, st.cacheResponse(c, c.Result, c.Err))
	}
	st.send(frames)
}

// responseBytes estimates the size of the response to c.
func (c *cacheCall) responseBytes() int {
	if c.Result.Value == nil {
		return 64
	}
	return 192 + len(c.Key) + len(c.Result.Value)*4/3
}

// readCacheBurst consumes buffered frames up to the first that is not a valid cache request. It does not block.
func (st *stream) readCacheBurst(first *cacheCall) []*cacheCall {
	calls := []*cacheCall{first}
	for len(calls) < maxCacheBurst {
		h, payload, ok := st.frames.peek(st.c.s.opts.MaxFrame)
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

// runLocalCacheCalls executes one burst on each shard that this node leads.
func (s *Server) runLocalCacheCalls(calls []*cacheCall) {
	bursts, arrived := map[ids.ShardID][]*cache.Call{}, s.opts.Now()
	var firsts, started []*cacheCall
	for _, c := range calls {
		if c.Done {
			continue
		}
		started = append(started, c)
		if bursts[c.shard] = append(bursts[c.shard], &c.Call); len(bursts[c.shard]) == 1 {
			firsts = append(firsts, c)
		}
	}
	var pending sync.WaitGroup
	for _, c := range firsts {
		if _, err := s.opts.Broker.Term(c.shard); err != nil {
			continue
		}
		if table, err := s.caches.Table(c.shard, c.durable); err == nil {
			table.StartBurst(bursts[c.shard], &pending)
		}
	}
	pending.Wait()
	for _, c := range started {
		if c.Err = c.localError(c.Err); c.Err == nil || !s.clustered() {
			continue
		}
		if c.Op.IsRead() && isUnconfirmed(c.Err) {
			c.Err = errLeaderUnreachable
		}
		c.Done, c.Err = !isMisrouted(c.Err) || !s.mayReroute(arrived), asUnavailable(c.Err)
	}
}

// runSlowCacheCalls executes the calls that wait for the disk or another node, with a goroutine for each key. It
// leaves a call whose response needs a memory reservation, and later calls for its key.
func (st *stream) runSlowCacheCalls(ctx context.Context, calls []*cacheCall) {
	byKey := map[string][]*cacheCall{}
	for _, c := range calls {
		if !c.Done {
			byKey[c.Key] = append(byKey[c.Key], c)
		}
	}
	var running sync.WaitGroup
	for _, queue := range byKey {
		running.Go(func() {
			for _, c := range queue {
				if c.Result.NeedBytes == 0 {
					c.Result, c.Err = st.executeCacheCall(ctx, c)
				}
				if c.Done = c.Result.NeedBytes == 0; !c.Done {
					return
				}
			}
		})
	}
	running.Wait()
}
