package cache

import (
	"slices"
	"testing"
)

func TestExpiryQueueReturnsTheRemainingItemsInOrder(t *testing.T) {
	const count = 3000
	var q expiryQueue
	items := make([]*item, count)
	for i := range items {
		at := i * 1237 % count
		items[at] = newItem(record{key: []byte("k"), expires: int64(1 + at)}, true)
		q.add(items[at])
	}
	var want []*item
	for i, it := range items[1:] {
		if i%3 == 0 {
			q.remove(it)
		} else {
			want = append(want, it)
		}
	}
	q.postpone(items[0], count+1)
	var got []*item
	for it := q.firstDue(count); it != nil; it = q.firstDue(count) {
		got = append(got, it)
		q.remove(it)
	}
	if !slices.Equal(got, want) || q.firstDue(count+1) != items[0] {
		t.Errorf("got %d of %d items, or got them out of order", len(got), len(want))
	}
	if cap(q) > count/2 {
		t.Errorf("one timer keeps the memory of %d", cap(q))
	}
}
