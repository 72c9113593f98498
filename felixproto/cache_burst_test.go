package felixproto

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestPipelinedCacheCallsKeepTheirOrder(t *testing.T) {
	const rounds = 60
	p := newTestPair(t, time.Minute)
	size := func(i int) int { return i + i%10/9*smallResponseBytes } // every tenth value is read from the log
	for name, node := range map[string]*testServer{"local": p.owner, "forwarded": p.entry} {
		s := node.connect().open("admin")
		var frames []byte
		for i := range rounds {
			key := name + strconv.Itoa(i%3)
			for _, m := range []wire.Message{
				&wire.CachePut{CacheScope: kvScope, Key: key, Value: make([]byte, size(i))},
				&wire.CachePut{CacheScope: kvScope, Key: key, TTLMillis: wire.Some[uint64](0)},
				&wire.CacheGet{CacheScope: kvScope, Key: key},
				&wire.CacheDelete{CacheScope: kvScope, Key: key},
				&wire.CounterAdd{CacheScope: kvScope, Key: name, Delta: 1}, // a repeated add counts again
			} {
				frames = wire.AppendMessage(frames, m)
			}
		}
		s.write(wire.AppendMessage(frames, &wire.CacheShards{CacheScope: kvScope}))
		for i := range rounds {
			expect[*wire.OK](s)
			expect[*wire.Error](s)
			for range 2 {
				if v := expect[*wire.CacheValue](s).Value; v == nil || len(v) != size(i) {
					t.Fatalf("%s, round %d: got %d bytes, want %d", name, i, len(v), size(i))
				}
			}
			if sum := expect[*wire.CounterValue](s).Value.Value; sum != int64(i+1) {
				t.Fatalf("%s, round %d: the sum is %d", name, i, sum)
			}
		}
		expect[*wire.CacheShardsView](s)
	}
}

// pipeline sends requests in one write, so that they form one burst.
func (s *testStream) pipeline(requests ...wire.Message) {
	var frames []byte
	for _, m := range requests {
		frames = wire.AppendMessage(frames, m)
	}
	s.write(frames)
}

func TestBurstIsForwardedOnceAndOnlyMisroutedCallsAreRepeated(t *testing.T) {
	p := newTestPair(t, time.Minute)
	sizes := make(chan int, 10)
	cacheMethod.Handle(p.replaceOwner(),
		func(_ context.Context, _ ids.NodeID, req forwardedCacheCalls) (out []cacheOutcome, _ error) {
			sizes <- len(req.Body.Calls)
			for _, c := range req.Body.Calls {
				o := cacheOutcome{Done: true, Result: cache.Result{Exists: true, Counter: c.Call.Delta}}
				if c.Call.Key == "misrouted" && len(sizes) == 1 {
					o.Err = broker.ErrNotReady
				}
				out = append(out, o)
			}
			return out, nil
		})
	var adds []wire.Message
	for i, key := range []string{"a", "misrouted", "a", "misrouted"} {
		adds = append(adds, &wire.CounterAdd{CacheScope: kvScope, Key: key, Delta: int64(i)})
	}
	s := p.entry.connect().open("admin")
	s.pipeline(adds...)
	for i := range int64(len(adds)) {
		if v := expect[*wire.CounterValue](s); v.Value.Value != i {
			t.Errorf("call %d: got %+v", i, v)
		}
	}
	if len(sizes) != 2 || <-sizes != 4 || <-sizes != 2 {
		t.Error("want one request with all calls, and one with the misrouted calls")
	}
}

func TestBurstSpansLocalAndRemoteShards(t *testing.T) {
	p := newTestPair(t, time.Minute)
	id, split := ids.TopicID{3}, wire.CacheScope{TenantID: "t1", Namespace: "default", Cache: "split"}
	for _, r := range []*testServer{p.entry, p.owner} {
		r.meta.change(func(b *metadata.Builder) {
			b.PutCache(&metadata.Cache{ID: id, Tenant: "t1", Namespace: "default", Name: "split", Shards: 3})
		})
		r.createStream("split", 3, true, func(topic *metadata.Topic) {
			topic.ID, topic.Internal, topic.Partitions[2] = id, true, soleReplica(2, 0)
		})
	}
	const keys = 12
	var adds []wire.Message
	for i := range 2 * keys {
		adds = append(adds, &wire.CounterAdd{CacheScope: split, Key: strconv.Itoa(i % keys), Delta: 1})
	}
	s := p.entry.connect().open("admin")
	for done := 0; done < 4*keys; { // the first burst loads the shards
		s.pipeline(adds...)
		for range adds {
			if v := expect[*wire.CounterValue](s); v.Value.Value != int64(done/keys+1) {
				t.Fatalf("call %d: got %+v", done, v)
			}
			done++
		}
	}
	if n := metricValue(t, p.entry, "felix_broker_forwards_total"); n == 0 || n >= 4*keys {
		t.Errorf("%v calls were forwarded, want only some", n)
	}
}
