//go:build !race

// Filling the memory of three nodes takes a minute with the race detector.

package server_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestFollowersDropOnlyALargeCacheIndexWhileMemoryIsShort(t *testing.T) {
	testutil.Slow(t)
	withZones(t, func(c *zonedCluster) {
		ctx, cache, filler := c.t.Context(), c.createCache("c", 1, true), c.createCache("filler", 6, false)
		putKey(c.t, cache, "key", []byte("v"), 0)
		leader, value := c.cacheLeader(), make([]byte, 256<<10)
		for i := range 800 {
			c.must(nil, filler.Put(ctx, fmt.Sprint(i), value, 0))
		}
		c.wantMetric("felix_cache_standby_keys", 0, 1, 1)

		const keys = 11_000
		for i := range keys - 1 {
			c.must(nil, cache.Put(ctx, fmt.Sprintf("%1000d", i), []byte("v"), 0))
		}
		c.wantMetric("felix_cache_standby_keys", 0, 0, 0)
		leader.Kill()
		time.Sleep(10 * time.Second)
		c.must(cache.Get(ctx, "key"))
		leader.Restart()
		c.wantMetric("felix_cache_replays_total", 0, 0, 1)
		c.Nodes[0].CallAPI(http.MethodDelete, cachesPath+"/filler", nil)
		time.Sleep(time.Minute)
		c.wantMetric("felix_cache_standby_keys", 0, keys, keys)
	}, servertest.WithSetting("memory_budget_bytes", "64MiB"))
}
