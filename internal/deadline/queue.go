package deadline

import (
	"iter"
	"time"
)

// Entry holds the queue state of one element of type T. The zero value is not in any queue.
type Entry[T any] struct {
	elem     *T // nil while the entry is not queued
	deadline time.Time
	key      time.Time // heap order; earlier than deadline if the deadline was postponed
	index    int       // position in the heap
}

// Queued reports whether e is in a queue.
func (e *Entry[T]) Queued() bool { return e.elem != nil }

// Deadline returns the time that was last set.
func (e *Entry[T]) Deadline() time.Time { return e.deadline }

// Queue is a min-heap of *T ordered by deadline. The order of equal deadlines is unspecified. The zero value is empty.
//
// Postponing a deadline takes constant time, because the entry is moved only when its old deadline passes. This makes
// frequent renewals, such as heartbeats, cheap.
type Queue[T any] struct{ heap []*Entry[T] }

// Len returns the number of elements.
func (q *Queue[T]) Len() int { return len(q.heap) }

// Set adds elem to the queue using its entry e, or changes its deadline. The entry must not be in a different queue.
func (q *Queue[T]) Set(elem *T, e *Entry[T], deadline time.Time) {
	e.deadline = deadline
	if !e.Queued() {
		e.elem, e.index = elem, len(q.heap)
		q.heap = append(q.heap, e)
	} else if !deadline.Before(e.key) {
		return
	}
	e.key = deadline
	q.sift(e, e.index)
}

// Remove removes e if it is queued. The entry must not be in a different queue.
func (q *Queue[T]) Remove(e *Entry[T]) {
	if !e.Queued() {
		return
	}
	n := len(q.heap) - 1
	last := q.heap[n]
	q.heap[n], q.heap, e.elem = nil, q.heap[:n], nil
	if last != e {
		q.sift(last, e.index)
	}
}

// Next returns when to call PopExpired next, or the zero time if the queue is empty. The result is never after the
// earliest deadline, but can be before it if a deadline was postponed.
func (q *Queue[T]) Next() time.Time {
	if len(q.heap) == 0 {
		return time.Time{}
	}
	return q.heap[0].key
}

// PopExpired removes and returns the element with the earliest deadline if that is at or before now. Otherwise it
// returns nil.
func (q *Queue[T]) PopExpired(now time.Time) *T {
	for len(q.heap) > 0 && !now.Before(q.heap[0].key) {
		e := q.heap[0]
		if elem := e.elem; e.key.Equal(e.deadline) {
			q.Remove(e)
			return elem
		}
		e.key = e.deadline
		q.sift(e, 0)
	}
	return nil
}

// All iterates over the elements in no particular order. The loop body must not modify the queue.
func (q *Queue[T]) All() iter.Seq[*T] {
	return func(yield func(*T) bool) {
		for _, e := range q.heap {
			if !yield(e.elem) {
				return
			}
		}
	}
}

// sift stores e in the heap, starting from the vacant position i and moving up or down to restore the heap order.
func (q *Queue[T]) sift(e *Entry[T], i int) {
	for i > 0 && e.key.Before(q.heap[(i-1)/2].key) {
		q.place(q.heap[(i-1)/2], i)
		i = (i - 1) / 2
	}
	for child := 2*i + 1; child < len(q.heap); i, child = child, 2*child+1 {
		if child+1 < len(q.heap) && q.heap[child+1].key.Before(q.heap[child].key) {
			child++
		}
		if !q.heap[child].key.Before(e.key) {
			break
		}
		q.place(q.heap[child], i)
	}
	q.place(e, i)
}

// place stores e at heap index i.
func (q *Queue[T]) place(e *Entry[T], i int) { q.heap[i], e.index = e, i }
