package metadata

import (
	"iter"

	"github.com/tidwall/btree"
)

// sortedSet is a copy-on-write B-tree. The zero value is empty. A copy of a sortedSet shares its tree until a
// different owner writes to it, so published versions can be read without locks.
type sortedSet[T keyed[T]] struct {
	owner *owner // the builder that may modify tree in place
	tree  *btree.BTreeG[T]
	last  *write[T]
}

// write is an element of an immutable list of recently written keys, which lets diff avoid scanning the set.
type write[T any] struct {
	key      T
	previous *write[T]
	depth    int
}

// maxWriteHistory is the length at which the list of writes starts over.
const maxWriteHistory = 4096

// recordWrite adds key to the list of recently written keys that diff uses.
func (s *sortedSet[T]) recordWrite(key T) {
	w := &write[T]{key: key}
	if s.last != nil && s.last.depth < maxWriteHistory {
		w.previous, w.depth = s.last, s.last.depth+1
	}
	s.last = w
}

// keyed is implemented by the elements of a sortedSet. Elements with equal keys replace each other.
type keyed[T any] interface {
	comparable
	compareKey(other T) int
}

// mutable returns a tree that o may modify without affecting other versions.
func (s *sortedSet[T]) mutable(o *owner) *btree.BTreeG[T] {
	switch {
	case s.tree == nil:
		s.tree = btree.NewBTreeGOptions(func(a, b T) bool { return a.compareKey(b) < 0 }, btree.Options{NoLocks: true})
	case s.owner != o:
		// Copy writes to its receiver, which readers and other builders may be using, so call it on a private copy
		// of the tree header. The original needs no new isolation ID because it is never modified again.
		header := *s.tree
		s.tree = header.Copy()
	}
	s.owner = o
	return s.tree
}

// put inserts v, replacing any element with the same key.
func (s *sortedSet[T]) put(o *owner, v T) {
	s.mutable(o).Set(v)
	s.recordWrite(v)
}

// remove deletes the element with the given key, if it exists.
func (s *sortedSet[T]) remove(o *owner, key T) {
	s.mutable(o).Delete(key)
	s.recordWrite(key)
}

func (s *sortedSet[T]) len() int {
	if s.tree == nil {
		return 0
	}
	return s.tree.Len()
}

// get returns the element with the given key.
func (s *sortedSet[T]) get(key T) (v T, found bool) {
	if s.tree == nil {
		return v, false
	}
	return s.tree.Get(key)
}

// from iterates in order over the elements after key, and over key itself if inclusive is set.
func (s *sortedSet[T]) from(key T, inclusive bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		if s.tree == nil {
			return
		}
		skipKey := !inclusive
		s.tree.Ascend(key, func(v T) bool {
			skip := skipKey && v.compareKey(key) == 0
			skipKey = false // only the first element can equal key
			return skip || yield(v)
		})
	}
}

// each iterates over all elements in order.
func (s *sortedSet[T]) each() iter.Seq[T] {
	if s.tree == nil {
		return func(func(T) bool) {}
	}
	return s.tree.Scan
}

// takeWhile yields the values of seq up to, but not including, the first for which keep returns false.
func takeWhile[T any](seq iter.Seq[T], keep func(T) bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		seq(func(v T) bool { return keep(v) && yield(v) })
	}
}
