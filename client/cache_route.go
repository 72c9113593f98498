package client

import (
	"context"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

// cacheRouteTTL is short because a server forwards a misdirected cache request without telling the client.
const cacheRouteTTL = 2 * time.Second

// ownerOf returns the address of the server that probably leads key's shard, or "" to use any server. One caller
// refreshes an expired route, while the others continue to use it.
func (c *Cache) ownerOf(ctx context.Context, key string) (addr string, shard int) {
	if !c.c.clustered.Load() {
		return "", 0
	}
	r, expired := c.cachedRoute()
	if expired {
		ctx, cancel := context.WithTimeout(ctx, silenceTimeout)
		defer cancel()
		owners, err := c.c.owners(ctx, wire.KindCache, Stream{Namespace: c.scope.Namespace, Name: c.scope.Cache})
		if err == nil { // otherwise the request itself reports the error or is forwarded
			r = *newRoute(uint32(len(owners)), wire.MappingModulo, owners)
			c.c.mu.Lock()
			c.c.cacheRoutes[c.scope] = r
			c.c.mu.Unlock()
		}
	}
	if r.shards == 0 {
		return "", 0
	}
	shard = int(r.shardOf([]byte(key)))
	return r.owners[shard], shard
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
