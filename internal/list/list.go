package list

import "iter"

// Node holds the links of one element of type T. The zero value is not in any list.
type Node[T any] struct {
	next, prev *Node[T]
	elem       *T // nil while the node is not in a list
}

// Linked reports whether n is in a list.
func (n *Node[T]) Linked() bool { return n.elem != nil }

// Next returns the element after n, or nil if there is none.
func (n *Node[T]) Next() *T { return n.next.element() }

// Prev returns the element before n, or nil if there is none.
func (n *Node[T]) Prev() *T { return n.prev.element() }

func (n *Node[T]) element() *T {
	if n == nil {
		return nil
	}
	return n.elem
}

// List is a list of *T. The zero value is empty. Nodes do not point back to their list, so a List can be moved by
// assignment as long as the original is then reset.
type List[T any] struct {
	front, back *Node[T]
	len         int
}

// Len returns the number of elements.
func (l *List[T]) Len() int { return l.len }

// Front returns the first element, or nil if the list is empty.
func (l *List[T]) Front() *T { return l.front.element() }

// Back returns the last element, or nil if the list is empty.
func (l *List[T]) Back() *T { return l.back.element() }

// PushBack appends e, using e's node n. The node must not be in a list.
func (l *List[T]) PushBack(e *T, n *Node[T]) { l.InsertAfter(e, n, l.back) }

// PushFront prepends e, using e's node n. The node must not be in a list.
func (l *List[T]) PushFront(e *T, n *Node[T]) { l.InsertAfter(e, n, nil) }

// InsertAfter inserts e after the node prev, or at the front if prev is nil. e's node n must not be in a list.
func (l *List[T]) InsertAfter(e *T, n, prev *Node[T]) {
	n.elem, n.prev = e, prev
	if prev == nil {
		n.next, l.front = l.front, n
	} else {
		n.next, prev.next = prev.next, n
	}
	if n.next == nil {
		l.back = n
	} else {
		n.next.prev = n
	}
	l.len++
}

// Remove unlinks n and reports whether it was linked. The node must not be in a different list.
func (l *List[T]) Remove(n *Node[T]) bool {
	if !n.Linked() {
		return false
	}
	if n.prev == nil {
		l.front = n.next
	} else {
		n.prev.next = n.next
	}
	if n.next == nil {
		l.back = n.prev
	} else {
		n.next.prev = n.prev
	}
	*n = Node[T]{}
	l.len--
	return true
}

// PopFront removes and returns the first element, or returns nil if the list is empty.
func (l *List[T]) PopFront() *T {
	e := l.Front()
	if e != nil {
		l.Remove(l.front)
	}
	return e
}

// MoveToBack moves n, which must be in l, to the end.
func (l *List[T]) MoveToBack(n *Node[T]) {
	if e := n.elem; n != l.back {
		l.Remove(n)
		l.PushBack(e, n)
	}
}

// All iterates from front to back. The loop body may remove the current element, but no other.
func (l *List[T]) All() iter.Seq[*T] {
	return func(yield func(*T) bool) {
		for n := l.front; n != nil; {
			next := n.next
			if !yield(n.elem) {
				return
			}
			n = next
		}
	}
}
