package felixproto

import (
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// The fake metadata rejects PlaceCache, so an attempt to create the topic would produce an error response.
func TestShardOwnersWithoutGrantDoesNotPlaceCache(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.meta.change(func(b *cluster.Builder) {
		b.PutCache(&cluster.Cache{ID: ids.TopicID{9, 9}, Tenant: "t1", Namespace: "default", Name: "c", Shards: 2})
	})
	s := r.connect().openAs("t1", "reader", defaultFlags, allFeatures)
	s.send(&wire.ShardOwners{Kind: wire.KindCache, TenantID: "t1", Namespace: "default", Name: "c", RequestID: 1})
	if got := expect[*wire.ShardOwnersView](s).Owners; len(got) != 2 || got[1].Unavailable != wire.ReasonNotAssigned {
		t.Errorf("got %+v, want two unassigned shards", got)
	}
}
