//go:build !race

package deadline

import (
	"testing"
	"time"
)

func TestQueueDoesNotAllocate(t *testing.T) {
	var q Queue[item]
	items, now := make([]item, 100), time.Unix(1, 0)
	allocs := testing.AllocsPerRun(10, func() {
		for i := range items {
			q.Set(&items[i], &items[i].entry, now.Add(-time.Duration(i)))
		}
		for range items {
			q.PopExpired(now)
		}
	})
	if allocs != 0 {
		t.Errorf("got %v allocations, want 0", allocs)
	}
}
