package replica

import (
	"sync"

	"github.com/felixlog/felix/internal/list"
)

// queue is a FIFO of shards or links that have work. It holds each element at most once, so it needs no limit.
type queue[T any] struct {
	wake func() // may be nil

	mu    sync.Mutex
	items list.List[T]
}

// queueEntry is an element's membership in a queue.
type queueEntry[T any] struct {
	node list.Node[T] // guarded by queue.mu
	// queued is guarded by shard.mu. It stays set after pop, until the consumer has processed the element.
	queued bool
}

func (q *queue[T]) push(item *T, e *queueEntry[T]) {
	if e.queued {
		return
	}
	e.queued = true
	q.mu.Lock()
	q.items.PushBack(item, &e.node)
	q.mu.Unlock()
	if q.wake != nil {
		q.wake()
	}
}

// pop returns nil if the queue is empty.
func (q *queue[T]) pop() *T {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.items.PopFront()
}

func (q *queue[T]) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.items.Len()
}
