package replica

import (
	"math"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
)

// Waiter is a request to be notified when a shard's high watermark reaches an offset. The caller allocates it and may
// reuse it once Notify is called or CancelWait returns true. It must not be copied while it is registered.
type Waiter struct {
	// Until is the high watermark to wait for. To wait for the record at offset o, use o+1.
	Until ids.Offset
	// Notify is called once, on any goroutine and without the replica's lock. err is nil if Until was reached, and
	// otherwise explains why this replica cannot reach it. Notify must not block.
	Notify func(err error)

	node    list.Node[Waiter]
	waiting bool // in the replica's waitList; guarded by Replica.mu
	err     error
}

// waitList holds a replica's registered waiters, oldest first. The zero value is empty.
type waitList struct {
	waiters  list.List[Waiter]
	minUntil ids.Offset // no waiter has a smaller Until
}

func (l *waitList) add(w *Waiter) {
	w.waiting, w.err = true, nil
	l.minUntil = min(l.minUntil, w.Until)
	l.waiters.PushBack(w, &w.node)
}

func (l *waitList) remove(w *Waiter) {
	l.waiters.Remove(&w.node)
	w.waiting = false
}

// takeUntil removes and returns the waiters with Until <= offset, oldest first.
func (l *waitList) takeUntil(offset ids.Offset) (ready list.List[Waiter]) {
	if l.minUntil > offset {
		return ready
	}
	l.minUntil = math.MaxInt64
	for w := range l.waiters.All() {
		if w.Until <= offset {
			l.remove(w)
			ready.PushBack(w, &w.node)
		} else {
			l.minUntil = min(l.minUntil, w.Until)
		}
	}
	return ready
}

// takeAll removes and returns all waiters, and sets err as their result.
func (l *waitList) takeAll(err error) list.List[Waiter] {
	ready := l.takeUntil(math.MaxInt64)
	for w := range ready.All() {
		w.err = err
	}
	return ready
}

// notify calls Notify on each waiter. It unlinks the waiter first, because Notify may register it again.
func notify(ready list.List[Waiter]) {
	for w := ready.PopFront(); w != nil; w = ready.PopFront() {
		w.Notify(w.err)
	}
}
