package replica

import (
	"math"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/list"
)

// Level is how widely records must be stored to satisfy a Waiter.
type Level int32

const (
	// Committed is reached when the records are below the high watermark.
	Committed Level = 0
	// Local is reached when the leader has stored the records, regardless of its followers (acks=1).
	Local Level = -1
	// levelConfirmed is used by Term.Confirm. Until is then a message number instead of an offset.
	levelConfirmed Level = -2
	// Deleted is reached when the log start offset is at least Until on enough replicas to survive a failover. Await it
	// after Term.AdvanceStart.
	Deleted Level = -3
	// Stable is reached when the records are below the last stable offset.
	Stable Level = -4
)

// Copies returns the level at which records are committed and stored by at least n replicas (min.insync.replicas).
func Copies(n int) Level {
	if n <= 1 {
		return Committed
	}
	return Level(n)
}

// Never is an offset that no log reaches. A Waiter for it is notified when the term ends or the replica stops.
const Never ids.Offset = math.MaxInt64

// Waiter is a request to be notified when a shard's records are stored up to an offset. The caller allocates it and may
// reuse it once Notify is called or CancelWait returns true. It must not be copied while it is registered.
type Waiter struct {
	// Until is the end offset to wait for. To wait for the record at offset o, use o+1.
	Until ids.Offset
	Level Level
	// Notify is called once, on any goroutine and without the replica's lock. err is nil if Until was reached, and
	// otherwise explains why this replica cannot reach it. Notify must not block.
	Notify func(err error)

	node    list.Node[Waiter]
	waiting bool // in the replica's waitList; guarded by shard.mu
	err     error
}

// waitList holds a replica's waiters for one level, oldest first. The zero value is empty.
type waitList struct {
	level    Level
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

// take moves the waiters with Until <= offset to ready, oldest first, and sets err as their result.
func (l *waitList) take(offset ids.Offset, err error, ready *list.List[Waiter]) {
	if l.minUntil > offset {
		return
	}
	l.minUntil = math.MaxInt64
	for w := range l.waiters.All() {
		if w.Until <= offset {
			l.remove(w)
			w.err = err
			ready.PushBack(w, &w.node)
		} else {
			l.minUntil = min(l.minUntil, w.Until)
		}
	}
}

// notify calls Notify on each waiter. It unlinks the waiter first, because Notify may register it again.
func notify(ready list.List[Waiter]) {
	for w := ready.PopFront(); w != nil; w = ready.PopFront() {
		w.Notify(w.err)
	}
}

// Completions holds waiters to notify. The zero value is empty, and it may be passed by value to another goroutine.
type Completions struct {
	waiters list.List[Waiter]
}

// Empty reports whether there is no waiter.
func (c *Completions) Empty() bool { return c.waiters.Len() == 0 }

// Notify notifies and removes the waiters.
func (c *Completions) Notify() {
	ready := c.waiters
	*c = Completions{}
	notify(ready)
}

func (c *Completions) add(ready list.List[Waiter]) {
	for w := ready.PopFront(); w != nil; w = ready.PopFront() {
		c.waiters.PushBack(w, &w.node)
	}
}
