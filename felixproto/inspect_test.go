package felixproto

import (
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
)

func TestShardInspectDescribesCache(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createCache(wire.CacheScope{TenantID: "t1", Namespace: "default", Cache: "c"}, 2)
	s := r.connect().openAs("t1", "admin", defaultFlags, allFeatures)
	inspect := func(name string) wire.ShardView {
		s.send(&wire.ShardInspect{Kind: wire.KindCache, TenantID: "t1", Namespace: "default", Name: name, RequestID: 1})
		return expect[*wire.ShardInspectInfo](s).View
	}
	if v := inspect("c"); v.Shards != 2 || v.Role != "leader" || !v.Serving {
		t.Errorf("got %+v, want a serving leader of two shards", v)
	}
	if v := inspect("missing"); v.Shards != 0 || v.Detail != "no such cache" {
		t.Errorf("got %+v for a missing cache", v)
	}
}
