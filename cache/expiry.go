package cache

import (
	"container/heap"
	"slices"
)

// expiryQueue is a min-heap of the items that expire. Unlike deadline.Queue, it needs only 4 bytes in each item.
type expiryQueue []expiryTimer

type expiryTimer struct {
	dueMs int64 // the item's expiry time, or a later time at which to repeat its deletion
	item  *item
}

func (q *expiryQueue) add(it *item) {
	it.timer = uint32(len(*q))
	*q = append(*q, expiryTimer{it.expiresMs(), it}) // heap.Push would allocate
	heap.Fix(q, int(it.timer))
}

func (q *expiryQueue) remove(it *item) { heap.Remove(q, int(it.timer)) }

func (q *expiryQueue) postpone(it *item, dueMs int64) {
	(*q)[it.timer].dueMs = dueMs
	heap.Fix(q, int(it.timer))
}

// firstDue returns the item with the earliest timer if that is due at nowMs, and otherwise nil.
func (q *expiryQueue) firstDue(nowMs int64) *item {
	if len(*q) == 0 || nowMs < (*q)[0].dueMs {
		return nil
	}
	return (*q)[0].item
}

// Len implements heap.Interface.
func (q *expiryQueue) Len() int { return len(*q) }

// Less implements heap.Interface.
func (q *expiryQueue) Less(i, j int) bool { return (*q)[i].dueMs < (*q)[j].dueMs }

// Swap implements heap.Interface.
func (q *expiryQueue) Swap(i, j int) {
	timers := *q
	timers[i], timers[j] = timers[j], timers[i]
	timers[i].item.timer, timers[j].item.timer = uint32(i), uint32(j)
}

// Push implements heap.Interface. It is not used; see add.
func (q *expiryQueue) Push(timer any) { *q = append(*q, timer.(expiryTimer)) }

// Pop implements heap.Interface. It shrinks a slice that is mostly empty, because only timers in use are charged.
func (q *expiryQueue) Pop() any {
	last := len(*q) - 1
	(*q)[last], *q = expiryTimer{}, (*q)[:last]
	if last >= 256 && last < cap(*q)/4 {
		*q = slices.Clone(*q)
	}
	return nil
}
