package roster

import "slices"

// Item is what a group assigns: a partition or a task.
type Item[T any] interface {
	comparable
	Compare(other T) int
}

// Set is an immutable, sorted set.
type Set[T Item[T]] []T

// NewSet sorts list in place and removes duplicates.
func NewSet[T Item[T]](list []T) Set[T] {
	slices.SortFunc(list, T.Compare)
	return slices.Compact(list)
}

// Contains reports whether item is in s.
func (s Set[T]) Contains(item T) bool {
	_, found := slices.BinarySearchFunc(s, item, T.Compare)
	return found
}

// With returns s and the given items.
func (s Set[T]) With(items []T) Set[T] { return NewSet(slices.Concat(s, items)) }

// Without returns the items of s that are not in other.
func (s Set[T]) Without(other Set[T]) (rest Set[T]) {
	for _, item := range s {
		if !other.Contains(item) {
			rest = append(rest, item)
		}
	}
	return rest
}
