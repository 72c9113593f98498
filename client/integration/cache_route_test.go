package integration

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/client/internal/testhook"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestCacheRoutingSurvivesRestart(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const key, shards = "cart:{anna}", 8
		s, ctx := startServer(t), testContext(t)
		for routing, hashed := range map[string]string{"hash_tag": "anna", "modulo": key} {
			s.CallAPI(http.MethodPost, cachesPath, map[string]any{
				"cache": routing, "shards": shards, "routing": routing,
			})
			must(t, s.connect().Cache(routing).Put(ctx, key, []byte("v"), 0))
			s.Restart()
			kv, want := s.connect().Cache(routing), wire.ShardOf([]byte(hashed), shards, wire.MappingModulo)
			if got := testhook.CacheShardOf(ctx, kv, key); got != want {
				t.Errorf("%s: calls go to shard %d, want %d", routing, got, want)
			}
			for _, prefix := range []bool{false, true} {
				for e, err := range kv.Watch(ctx, key, client.WatchOptions{Prefix: prefix, Current: true}) {
					if err != nil || e.Key != key || e.Shard != want {
						t.Errorf("%s: got %+v, %v, want the key in shard %d", routing, e, err, want)
					}
					break
				}
			}
		}
	})
}
