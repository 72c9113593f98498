package sorted

import (
	"cmp"

	"github.com/tidwall/btree"
)

// Map is a [btree.Map]. Ascend and Scan call visit in order until it returns false. visit must not change the map.
type Map[K cmp.Ordered, V any] interface {
	Len() int
	Get(key K) (value V, found bool)
	Set(key K, value V) (previous V, replaced bool)
	Delete(key K) (previous V, found bool)
	Min() (key K, value V, found bool)
	Max() (key K, value V, found bool)
	Ascend(from K, visit func(K, V) bool)
	Scan(visit func(K, V) bool)
	Keys() []K
	Values() []V
}

// NewMap returns an empty map.
func NewMap[K cmp.Ordered, V any]() Map[K, V] { return new(btree.Map[K, V]) }

// CloneMap returns a copy-on-write copy of a map from NewMap, in constant time. It counts as a write to m.
func CloneMap[K cmp.Ordered, V any](m Map[K, V]) Map[K, V] {
	tree, _ := m.(*btree.Map[K, V])
	return tree.Copy()
}

// Set is a [btree.Set].
type Set[K cmp.Ordered] interface {
	Len() int
	Contains(key K) bool
	Insert(key K)
	Delete(key K)
	Min() (key K, found bool)
	Ascend(from K, visit func(K) bool)
	Keys() []K
}

// NewSet returns an empty set.
func NewSet[K cmp.Ordered]() Set[K] { return new(btree.Set[K]) }

// CloneSet is like CloneMap, for a set from NewSet.
func CloneSet[K cmp.Ordered](s Set[K]) Set[K] {
	tree, _ := s.(*btree.Set[K])
	return tree.Copy()
}

// Tree is a [btree.BTreeG], whose elements contain their own keys.
type Tree[T any] interface {
	Len() int
	Get(key T) (element T, found bool)
	GetAt(index int) (element T, found bool)
	Set(element T) (previous T, replaced bool)
	// SetHint is like Set, but is faster if the element is near the previous one that was set with hint.
	SetHint(element T, hint *Hint) (previous T, replaced bool)
	Delete(key T) (previous T, found bool)
	Min() (element T, found bool)
	Ascend(from T, visit func(T) bool)
	Scan(visit func(T) bool)
}

// Hint remembers a path through a Tree. The zero value is ready to use.
type Hint = btree.PathHint

// NewTree returns an empty tree that orders its elements by less.
func NewTree[T any](less func(a, b T) bool) Tree[T] {
	return btree.NewBTreeGOptions(less, btree.Options{NoLocks: true})
}
