package client

import (
	"context"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

// cacheRouteTTL is short because a server forwards a misdirected cache request without telling the client.
const cacheRouteTTL = 2 * time.Second

// cacheTarget selects a shard by its number or, if that is not set, by a key.
type cacheTarget struct {
	key   string
	shard wire.Opt[uint32]
}

// ownerOf returns the address of the server that probably leads a shard, or "" to use any server.
func (c *Cache) ownerOf(ctx context.Context, to cacheTarget) (addr string, shard int) {
	if !c.c.clustered.Load() {
		return "", 0
	}
	r := c.route(ctx)
	if shard = int(to.shard.Or(r.shardOf([]byte(to.key)))); shard >= len(r.owners) {
		return "", 0
	}
	return r.owners[shard], shard
}

// route returns the cache's probable route, which may be empty. One caller refreshes an expired route, while the others
// continue to use it.
func (c *Cache) route(ctx context.Context) route {
	r, expired := c.cachedRoute()
	if expired {
		timeout := silenceTimeout
		if cn := c.c.openConnection(""); cn != nil {
			timeout += queryRoundTrips * cn.roundTripTime()
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		name := Stream{Namespace: c.scope.Namespace, Name: c.scope.Cache}
		owners, mapping, err := c.c.owners(ctx, wire.KindCache, name)
		if err == nil { // otherwise the request itself reports the error or is forwarded
			r = *newRoute(uint32(len(owners)), mapping, owners)
			c.c.mu.Lock()
			c.c.cacheRoutes[c.scope] = r
			c.c.mu.Unlock()
		}
	}
	return r
}

// cachedRoute returns the cache's last known route, which may be empty. It reports each expiry to one caller.
func (c *Cache) cachedRoute() (r route, expired bool) {
	c.c.mu.Lock()
	defer c.c.mu.Unlock()
	routes := c.c.cacheRoutes
	if r = routes[c.scope]; time.Since(r.fetchedAt) < cacheRouteTTL {
		return r, false
	}
	if len(routes) >= maxRoutes {
		clear(routes)
	}
	r.fetchedAt = time.Now()
	routes[c.scope] = r
	return r, true
}

// shardsView requests the cache's current shard count and mapping.
func (c *Cache) shardsView(ctx context.Context) (view *wire.CacheShardsView, err error) {
	ctx, cancel := c.c.requestContext(ctx)
	defer cancel()
	request := &wire.CacheShards{CacheScope: c.scope, RequestID: c.c.requestID()}
	err = c.c.retry(ctx, true, func() error {
		cn, err := c.c.connectAny(ctx, "", roleRequests, 0)
		if err == nil {
			view, err = query[*wire.CacheShardsView](ctx, cn, request)
		}
		return err
	})
	if err == nil && view.Shards == 0 {
		name := cacheAccess("", c.scope).displayName()
		return nil, &Error{Code: CodeNotFound, Class: ClassFatal, Message: "there is no cache " + name}
	}
	return view, cacheAccess("", c.scope).explain(err)
}
