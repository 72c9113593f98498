package felixproto

import (
	"strconv"
	"testing"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// The fake metadata rejects PlaceCache, so an attempt to create the topic would produce an error response.
func TestShardOwnersWithoutGrantDoesNotPlaceCache(t *testing.T) {
	r := newTestServer(t, testOptions{router: func(o *route.Options) {
		o.Verify = (&fakeVerifier{grants: map[string][]string{"t1/reader": {"node.view:cluster:*"}}}).Verify
	}})
	r.meta.change(func(b *metadata.Builder) {
		b.PutCache(&metadata.Cache{ID: ids.TopicID{9, 9}, Tenant: "t1", Namespace: "default", Name: "c", Shards: 2})
	})
	s := r.connect().openAs("t1", "reader", defaultFlags, allFeatures)
	s.send(&wire.ShardOwners{Kind: wire.KindCache, TenantID: "t1", Namespace: "default", Name: "c", RequestID: 1})
	if got := expect[*wire.ShardOwnersView](s).Owners; len(got) != 2 || got[1].Unavailable != wire.ReasonNotAssigned {
		t.Errorf("got %+v, want two unassigned shards", got)
	}
}

// createCache creates a durable Quorum cache and returns its topic.
func (r *testServer) createCache(scope wire.CacheScope, shards int) *metadata.Topic {
	topic := r.createStream(scope.TenantID+scope.Namespace+scope.Cache, shards, true, func(topic *metadata.Topic) {
		topic.Internal, topic.Consistency = true, metadata.ConsistencyQuorum
	})
	r.meta.change(func(b *metadata.Builder) {
		b.PutCache(&metadata.Cache{
			ID: topic.ID, Tenant: scope.TenantID, Namespace: scope.Namespace, Name: scope.Cache, Shards: int32(shards),
		})
	})
	return topic
}

func TestCachesAreIsolatedAndVersionsAreNegotiated(t *testing.T) {
	r, scopes := newTestServer(t, testOptions{}), []wire.CacheScope{kvScope, kvScope, kvScope, kvScope}
	scopes[1].TenantID, scopes[2].Namespace, scopes[3].Cache = "t2", "other", "other"
	streams := make([]*testStream, len(scopes))
	for i, scope := range scopes {
		r.createCache(scope, 1)
		streams[i] = r.connect().openAs(scope.TenantID, "admin", defaultFlags, allFeatures&^wire.FeatureCacheConditional)
		streams[i].send(&wire.CachePut{CacheScope: scope, Key: "k", Value: make([]byte, i+1)})
		expect[*wire.OK](streams[i])
	}
	for i, s := range streams {
		s.send(&wire.CacheGet{CacheScope: scopes[i], Key: "k"})
		if got := expect[*wire.CacheValue](s); len(got.Value) != i+1 || got.Version.Set {
			t.Errorf("got %+v, want %d bytes and no version", got, i+1)
		}
	}
}

func TestCacheWatchSelectsOneShard(t *testing.T) {
	r := newTestServer(t, testOptions{})
	topic, s := r.createCache(kvScope, 4), r.connect().openAs("t1", "admin", defaultFlags, allFeatures)
	all := wire.Some("")
	for _, m := range []wire.CacheWatch{
		{},
		{Key: all, Prefix: all},
		{Key: all, Retained: true, FromOffset: wire.Some[uint64](0)},
		{Prefix: all},
		{Prefix: all, Shard: wire.Some[uint32](4)},
	} {
		m.CacheScope = kvScope
		if s.send(&m); expect[*wire.Error](s).Code != "invalid_request" {
			t.Errorf("%+v was not rejected as invalid", m)
		}
	}
	var want uint64
	for i := range 20 {
		key := strconv.Itoa(i)
		s.send(&wire.CachePut{CacheScope: kvScope, Key: key})
		if expect[*wire.OK](s); broker.Route(topic, []byte(key), true) == 2 {
			want++
		}
	}
	s.send(&wire.CacheWatch{CacheScope: kvScope, Prefix: all, Shard: wire.Some[uint32](2), Retained: true})
	if got := expect[*wire.CacheWatchStarted](s).RetainedCount.Value; got != want || want == 0 {
		t.Errorf("the watch covers %d keys, want %d", got, want)
	}
}

func TestUncommittedQuorumCacheWritesTimeOut(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		r := newTestServer(t, testOptions{sync: log.SyncOnCommit, pauseSync: true})
		defer r.syncer.Start()
		r.createCache(kvScope, 1)
		s := r.connect().openAs("t1", "admin", defaultFlags, allFeatures)
		put := wire.AppendMessage(nil, &wire.CachePut{CacheScope: kvScope})
		for i, frames := range [][]byte{put, wire.AppendMessage(put, &wire.CounterAdd{CacheScope: kvScope})} {
			start := time.Now()
			s.write(frames)
			for range i + 1 {
				if got := expect[*wire.Error](s); got.Code != "quorum_timeout" || got.Retry != "outcome_unknown" {
					t.Errorf("got %+v, want quorum_timeout", got)
				}
				testutil.ExpectElapsed(t, start, r.server.opts.AckTimeout)
			}
		}
	})
}
