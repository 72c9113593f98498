package felixproto

import (
	"bytes"
	"context"
	"math"

	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/wire"
)

// handleCacheFrame handles a binary cache call.
func (st *stream) handleCacheFrame(ctx context.Context, payload []byte) error {
	if st.out == nil || !st.features.Has(wire.FeatureCacheFrames) {
		return errFrameType
	}
	// The calls alias the read buffer. It is unchanged until they are done, because only this goroutine reads. The one
	// exception is respondLarge; see cacheCall.detach.
	var first cacheCall
	st.sess.parseCacheFrame(&first, payload)
	st.handleCacheCalls(ctx, &first)
	return nil
}

// parseCacheFrame sets the zero c to a call whose values alias payload. If that is malformed, the call has failed.
func (sess *session) parseCacheFrame(c *cacheCall, payload []byte) {
	scope := &sess.lastCache
	m := wire.CacheCall{Namespace: scope.Namespace, Cache: scope.Cache}
	c.binary = true
	if err := m.Parse(payload); err != nil {
		c.Done, c.Err = true, invalidRequest("malformed cache call: "+err.Error())
		return
	}
	c.tenant, c.Namespace, c.Name = sess.identity.Tenant, m.Namespace, m.Cache
	setRequest(&c.Request, &m.CacheStep)
	c.Start, c.Shard, c.MaxBytes = m.Start, int32(min(m.Shard, math.MaxInt32)), smallResponseBytes
	if len(m.Steps) > 0 {
		c.Steps = make([]cache.Request, len(m.Steps))
		for i := range m.Steps {
			setRequest(&c.Steps[i], &m.Steps[i])
		}
	}
}

// detach copies the values of c out of the read buffer. A large buffer holds only one frame, and respondLarge releases
// it before the call is executed again.
func (c *cacheCall) detach() {
	c.Value = bytes.Clone(c.Value)
	for i := range c.Steps {
		c.Steps[i].Value = bytes.Clone(c.Steps[i].Value)
	}
}

func setRequest(r *cache.Request, s *wire.CacheStep) {
	r.Op, r.Key, r.Value, r.TTL = cache.Op(s.Op), s.Key, s.Value, clampMillis(s.TTLMillis)
	r.Version, r.Delta, r.Limit = s.Version, s.Delta, s.Limit
}

func binaryResult(res *cache.Result) wire.CacheResult {
	m := wire.CacheResult{
		CacheOutcome: binaryOutcome(res), FailedStep: uint32(res.FailedStep), Keys: res.Keys, Next: res.Next,
	}
	for i := range res.Steps {
		m.Steps = append(m.Steps, binaryOutcome(&res.Steps[i]))
	}
	return m
}

func binaryOutcome(res *cache.Result) wire.CacheOutcome {
	return wire.CacheOutcome{
		Applied: res.Applied, Exists: res.Exists, Version: res.Version, TTLMillis: uint64(res.TTL.Milliseconds()),
		Counter: res.Counter, Value: res.Value,
	}
}

// appendCacheResponse appends the response to a finished call.
func (st *stream) appendCacheResponse(dst []byte, c *cacheCall) []byte {
	if c.binary && c.Err == nil { // saves allocating a message
		m := binaryResult(&c.Result)
		return m.Append(dst)
	}
	return wire.AppendMessage(dst, st.cacheResponse(c))
}
