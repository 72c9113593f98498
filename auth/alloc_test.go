//go:build !race

package auth

import "testing"

func TestAllowedDoesNotAllocate(t *testing.T) {
	g := grants(t, "stream.publish:stream:t1/ns/orders", "cache.read:cache:t1/ns/c/room1/*")
	got := testing.AllocsPerRun(100, func() {
		_ = g.Allowed(StreamPublish, "t1", "ns", "orders")
		_ = g.AllowedCacheKey(CacheRead, "t1", "ns", "c", "room1/a")
	})
	if got != 0 {
		t.Errorf("got %v allocations, want none", got)
	}
}
