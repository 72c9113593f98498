package felixproto

import (
	"context"
	"slices"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

const cacheFeatures = wire.FeatureCacheDelete | wire.FeatureCacheConditional | wire.FeatureCounters |
	wire.FeatureCacheShards | wire.FeatureCacheWatch | wire.FeatureCacheWatchRetained

// cacheCall is a cache or counter request in the form common to all of them.
type cacheCall struct {
	cache.Call
	scope   wire.CacheScope
	id, ttl wire.Opt[uint64]
	shard   ids.ShardID // set by locate
	durable bool
	quorum  bool
}

func (c *cacheCall) action() auth.Action {
	if c.Op.IsRead() {
		return auth.CacheRead
	}
	return auth.CacheWrite
}

// allowedFor reports whether id has the permission that c requires.
func (c *cacheCall) allowedFor(id *auth.Identity) bool {
	return id.Grants.AllowedCacheKey(c.action(), c.scope.TenantID, c.scope.Namespace, c.scope.Cache, c.Key)
}

// locate finds the shard of c's key in the topic that stores the cache.
func (c *cacheCall) locate(topic *cluster.Topic) {
	c.shard, c.durable = topic.Shard(broker.Route(topic, []byte(c.Key), true)), topic.Durable
	c.quorum = topic.Consistency == cluster.ConsistencyQuorum
}

// localError converts an error from this node's table. A commit timeout on a Quorum cache has its own code.
func (c *cacheCall) localError(err error) error {
	if c.quorum && errcode.Of(err) == errcode.Unacknowledged {
		return broker.ErrQuorumTimeout
	}
	return err
}

// newCacheCall returns nil if m is not a cache or counter request.
func newCacheCall(m wire.Message) *cacheCall {
	var c *cacheCall
	begin := func(op cache.Op, scope wire.CacheScope, key string, id wire.Opt[uint64]) {
		c = &cacheCall{scope: scope, id: id}
		c.Op, c.Key, c.MaxBytes = op, key, smallResponseBytes
	}
	switch m := m.(type) {
	case *wire.CacheGet:
		begin(cache.Get, m.CacheScope, m.Key, m.RequestID)
	case *wire.CacheDelete:
		begin(cache.Delete, m.CacheScope, m.Key, m.RequestID)
	case *wire.CachePut:
		begin(cache.Put, m.CacheScope, m.Key, m.RequestID)
		c.Value, c.ttl = m.Value, m.TTLMillis
	case *wire.CachePutIf:
		begin(cache.PutIfVersion, m.CacheScope, m.Key, wire.Some(m.RequestID))
		c.Value, c.ttl, c.Version = m.Value, m.TTLMillis, m.Condition.Version
		if m.Condition.Absent {
			c.Op = cache.PutIfAbsent
		}
	case *wire.CacheDeleteIf:
		begin(cache.DeleteIfVersion, m.CacheScope, m.Key, wire.Some(m.RequestID))
		c.Version = m.Version
	case *wire.CounterGet:
		begin(cache.CounterGet, m.CacheScope, m.Key, wire.Some(m.RequestID))
	case *wire.CounterAdd:
		begin(cache.CounterAdd, m.CacheScope, m.Key, wire.Some(m.RequestID))
		c.Delta = m.Delta
	}
	return c
}

// handleCacheCall executes one prepared call and responds to it, reserving memory for a large value.
func (st *stream) handleCacheCall(ctx context.Context, c *cacheCall) {
	if c.Result.NeedBytes == 0 {
		c.Result, c.Err = st.executeCacheCall(ctx, c)
	}
	res, err := c.Result, c.Err
	for res.NeedBytes > 0 {
		c.MaxBytes, res = res.NeedBytes, cache.Result{}
		st.respondLarge(func(memory *budget.Reservation) (wire.Message, error) {
			if err := st.reserveResponseMemory(memory, memoryPerPayloadByte*int64(c.MaxBytes)); err != nil {
				return nil, err
			}
			if res, err = st.executeCacheCall(ctx, c); res.NeedBytes > 0 {
				return nil, nil // the value has grown
			}
			return st.cacheResponse(c, res, err), nil
		})
		if res.NeedBytes == 0 {
			return
		}
	}
	st.send(wire.AppendMessage(make([]byte, 0, c.responseBytes()), st.cacheResponse(c, res, err)))
}

// prepareCacheCall authorizes c, converts its TTL and finds the shard of its key.
func (st *stream) prepareCacheCall(ctx context.Context, c *cacheCall) error {
	if !c.allowedFor(st.sess.identity) {
		return st.deny(c.action().String(), cacheObject(c.scope))
	}
	if c.ttl.Set && (c.ttl.Value == 0 || c.ttl.Value > uint64(cache.MaxTTL/time.Millisecond)) {
		return invalidRequest("the TTL must be between 1 ms and 100 years")
	}
	c.TTL = time.Duration(c.ttl.Value) * time.Millisecond
	topic, err := st.cacheTopic(ctx, c.scope)
	if err == nil {
		c.locate(topic)
	} else if isUnconfirmed(err) || errcode.Of(err) == errcode.NotController {
		err = broker.ErrNoLeader // only the cache's placement is in doubt
	}
	return err
}

// runCacheCall executes an authorized call on this node.
func (s *Server) runCacheCall(ctx context.Context, c *cacheCall) (cache.Result, error) {
	table, err := s.caches.Table(c.shard, c.durable)
	if err != nil {
		return cache.Result{}, err
	}
	res, err := table.Do(ctx, c.Request)
	return res, c.localError(err)
}

func (st *stream) cacheResponse(c *cacheCall, res cache.Result, err error) wire.Message {
	version := wire.Opt[uint64]{Value: res.Version, Set: res.Exists}
	switch {
	case err != nil && c.Op.IsRead():
		return st.errorResponse(markReadRetryable(err))
	case err != nil:
		return st.errorResponse(err)
	case c.Op == cache.Get || c.Op == cache.Delete:
		m := &wire.CacheValue{CacheScope: c.scope, Key: c.Key, Value: res.Value, RequestID: c.id}
		if st.features.Has(wire.FeatureCacheConditional) {
			m.Version = version
		}
		return m
	case c.Op == cache.CounterGet || c.Op == cache.CounterAdd:
		return &wire.CounterValue{Value: wire.Opt[int64]{Value: res.Counter, Set: res.Exists}, RequestID: c.id.Value}
	case c.Op != cache.Put:
		return &wire.CacheConditionResult{Applied: res.Applied, Version: version, RequestID: c.id.Value}
	case c.id.Set:
		return &wire.CacheOK{RequestID: c.id.Value}
	}
	return &wire.OK{}
}

// findCache looks up a cache in the caller's tenant and returns nil if it does not exist.
func (st *stream) findCache(scope wire.CacheScope) (*cluster.Cache, error) {
	if err := st.checkSameTenant([]byte(scope.TenantID)); err != nil {
		return nil, err
	}
	image := st.c.s.opts.Broker.Image()
	if err := st.checkTenantExists(image); err != nil {
		return nil, err
	}
	if c := image.Cache(scope.TenantID, scope.Namespace, scope.Cache); c != nil {
		return c, nil
	}
	return st.freshImage(image).Cache(scope.TenantID, scope.Namespace, scope.Cache), nil
}

// discoverCacheTopic returns the placement of a cache, or nil if the cache does not exist. Only a caller who may use
// the cache causes it to be placed. Until then, other callers see shards without a leader.
func (st *stream) discoverCacheTopic(ctx context.Context, scope wire.CacheScope) (*cluster.Topic, error) {
	c, err := st.findCache(scope)
	if c == nil {
		return nil, err
	}
	b, allowed := st.c.s.opts.Broker, st.sess.identity.Grants.AllowedAnyCacheKey
	if allowed(auth.CacheRead, c.Tenant, c.Namespace, c.Name) || allowed(auth.CacheWrite, c.Tenant, c.Namespace, c.Name) {
		return b.CacheTopic(ctx, st.sess.caller, c)
	}
	if topic := b.Image().TopicByID(c.ID); topic != nil {
		return topic, nil
	}
	return &cluster.Topic{Partitions: slices.Repeat([]cluster.Partition{{Leader: ids.NoBroker}}, int(c.Shards))}, nil
}

var errNoCache = notFound("cache not found")

// cacheTopic returns the topic that stores a cache. It does not check permissions.
func (st *stream) cacheTopic(ctx context.Context, scope wire.CacheScope) (*cluster.Topic, error) {
	c, err := st.findCache(scope)
	if err != nil {
		return nil, err
	}
	if c == nil {
		return nil, errNoCache
	}
	return st.c.s.opts.Broker.CacheTopic(ctx, st.sess.caller, c)
}
