package felixproto

import (
	"strconv"
	"testing"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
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
