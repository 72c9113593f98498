package felixproto

import (
	"context"
	"slices"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/cache/service"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const cacheFeatures = wire.FeatureCacheDelete | wire.FeatureCacheConditional | wire.FeatureCounters |
	wire.FeatureCacheShards | wire.FeatureCacheWatch | wire.FeatureCacheWatchRetained

// cacheCall is a cache or counter request in the form common to all of them.
type cacheCall struct {
	service.Call
	tenant string
	id     wire.Opt[uint64]
	binary bool
}

func (c *cacheCall) scope() wire.CacheScope {
	return wire.CacheScope{TenantID: c.tenant, Namespace: c.Namespace, Cache: c.Name}
}

// jsonTTL returns an invalid duration for an explicit 0.
func jsonTTL(ms wire.Opt[uint64]) time.Duration {
	if ms.Set && ms.Value == 0 {
		return -1
	}
	return clampMillis(ms.Value)
}

// newCacheCall returns nil if m is not a cache or counter request.
func newCacheCall(m wire.Message) *cacheCall {
	var c *cacheCall
	begin := func(op cache.Op, scope wire.CacheScope, key string, id wire.Opt[uint64]) {
		c = &cacheCall{tenant: scope.TenantID, id: id}
		c.Namespace, c.Name, c.Op, c.Key, c.MaxBytes = scope.Namespace, scope.Cache, op, key, smallResponseBytes
	}
	switch m := m.(type) {
	case *wire.CacheGet:
		begin(cache.Get, m.CacheScope, m.Key, m.RequestID)
	case *wire.CacheDelete:
		begin(cache.Delete, m.CacheScope, m.Key, m.RequestID)
	case *wire.CachePut:
		begin(cache.Put, m.CacheScope, m.Key, m.RequestID)
		c.Value, c.TTL = m.Value, jsonTTL(m.TTLMillis)
	case *wire.CachePutIf:
		begin(cache.PutIfVersion, m.CacheScope, m.Key, wire.Some(m.RequestID))
		c.Value, c.TTL, c.Version = m.Value, jsonTTL(m.TTLMillis), m.Condition.Version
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
	caches := st.c.s.opts.Caches
	if c.Result.NeedBytes == 0 {
		caches.Do(ctx, st.sess.identity, &c.Call)
	}
	if c.Done {
		st.send(st.appendCacheResponse(make([]byte, 0, c.responseBytes()), c))
		return
	}
	c.detach()
	for !c.Done {
		c.MaxBytes = c.Result.NeedBytes
		st.respondLarge(func(memory *budget.Reservation) (wire.Message, error) {
			if err := st.reserveResponseMemory(memory, memoryPerPayloadByte*int64(c.MaxBytes)); err != nil {
				c.Done = true
				return nil, err
			}
			if caches.Do(ctx, st.sess.identity, &c.Call); !c.Done {
				return nil, nil // the value has grown
			}
			return st.cacheResponse(c), nil
		})
	}
}

// prepareCacheCall authorizes c and finds its cache.
func (sess *session) prepareCacheCall(ctx context.Context, c *cacheCall) error {
	if action, ok := service.Authorize(sess.identity.Grants, c.tenant, c.Namespace, c.Name, &c.Request); !ok {
		return sess.deny(action.String(), cacheObject(c.scope()))
	}
	var err error
	c.Topic, err = sess.cacheTopic(ctx, c.scope())
	if route.Unconfirmed(err) || errcode.Of(err) == errcode.NotController {
		err = broker.ErrNoLeader // only the cache's placement is in doubt
	}
	return err
}

func (st *stream) cacheResponse(c *cacheCall) wire.Message {
	res, err := &c.Result, c.Err
	version := wire.Opt[uint64]{Value: res.Version, Set: res.Exists}
	switch {
	case err != nil && c.IsRead():
		return st.errorResponse(markReadRetryable(err))
	case err != nil:
		return st.errorResponse(err)
	case c.binary:
		return new(binaryResult(res))
	case c.Op == cache.Get || c.Op == cache.Delete:
		m := &wire.CacheValue{CacheScope: c.scope(), Key: c.Key, Value: res.Value, RequestID: c.id}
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
func (sess *session) findCache(scope wire.CacheScope) (*metadata.Cache, error) {
	if err := sess.checkSameTenant([]byte(scope.TenantID)); err != nil {
		return nil, err
	}
	image := sess.c.s.opts.Broker.Image()
	if err := sess.checkTenantExists(image); err != nil {
		return nil, err
	}
	c, _, err := findFresh(sess, image, func(m *metadata.Image) *metadata.Cache {
		return m.Cache(scope.TenantID, scope.Namespace, scope.Cache)
	})
	return c, err
}

// discoverCache is findCache for a caller that has any permission on the cache, or may view the cluster.
func (sess *session) discoverCache(s wire.CacheScope) (*metadata.Cache, error) {
	g := sess.identity.Grants
	allowed := func(a auth.Action) bool { return g.AllowedAnyCacheKey(a, s.TenantID, s.Namespace, s.Cache) }
	if s.TenantID == sess.original.Tenant && // findCache rejects other tenants
		!allowed(auth.CacheRead) && !allowed(auth.CacheWrite) && !allowed(auth.CacheManage) &&
		!g.AllowedCluster(auth.NodeView) {
		return nil, sess.deny("describe", cacheObject(s))
	}
	return sess.findCache(s)
}

// discoverCacheTopic returns the placement of a cache, or nil if the cache does not exist. Only a caller who may use
// the cache causes it to be placed. Until then, other callers see shards without a leader.
func (sess *session) discoverCacheTopic(ctx context.Context, scope wire.CacheScope) (*metadata.Topic, error) {
	c, err := sess.discoverCache(scope)
	if c == nil {
		return nil, err
	}
	b, allowed := sess.c.s.opts.Broker, sess.identity.Grants.AllowedAnyCacheKey
	if allowed(auth.CacheRead, c.Tenant, c.Namespace, c.Name) || allowed(auth.CacheWrite, c.Tenant, c.Namespace, c.Name) {
		return b.Admin().CacheTopic(ctx, sess.caller, c)
	}
	if topic := b.Image().TopicByID(c.ID); topic != nil {
		return topic, nil
	}
	return &metadata.Topic{Partitions: slices.Repeat([]metadata.Partition{{Leader: ids.NoBroker}}, int(c.Shards))}, nil
}

var errNoCache = notFound("cache not found")

// resolvedCache is the result of cacheTopic for one version of the metadata.
type resolvedCache struct {
	wire.CacheScope
	version uint64
	topic   *metadata.Topic
}

// cacheTopic returns the topic that stores a cache. It does not check permissions.
func (sess *session) cacheTopic(ctx context.Context, scope wire.CacheScope) (*metadata.Topic, error) {
	version := sess.c.s.opts.Broker.Image().Version()
	if last := &sess.lastCache; last.topic != nil && last.version == version && last.CacheScope == scope {
		return last.topic, nil
	}
	c, err := sess.findCache(scope)
	if err != nil {
		return nil, err
	}
	if c == nil {
		return nil, errNoCache
	}
	topic, err := sess.c.s.opts.Broker.Admin().CacheTopic(ctx, sess.caller, c)
	if err == nil {
		sess.lastCache = resolvedCache{scope, version, topic}
	}
	return topic, err
}
