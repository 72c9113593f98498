package metadata

import (
	"iter"
	"slices"

	"github.com/tidwall/btree"
)

// sortedSet is one version of a copy-on-write set. A version changes only when its own owner writes to it, so published
// versions can be read without locks.
//
// It is an interface to keep the B-tree out of the type Image. The compiler instantiates every method of a generic type
// again in each package that can reach the type through a struct field. That added about a minute of CPU time to
// the build.
type sortedSet[T any] interface {
	// put returns the set with v, which replaces any element with the same key.
	put(o *owner, v T) sortedSet[T]
	// remove returns the set without the element that has the given key.
	remove(o *owner, key T) sortedSet[T]

	len() int
	// get returns the element with the given key.
	get(key T) (v T, found bool)
	// each iterates over all elements in order.
	each() iter.Seq[T]
	// diff returns the elements that are new or replaced in a later version, and those that it lacks.
	diff(to sortedSet[T]) (put, removed []T)
}

// treeSet implements sortedSet with a B-tree.
type treeSet[T keyed[T]] struct {
	owner *owner // the builder that may modify this version in place
	tree  *btree.BTreeG[T]
	last  *write[T]
	// maxHistory is the length at which the list of writes starts over.
	maxHistory int
}

// The lengths of a set's history of writes. Without a history, diff scans the whole set. But the history keeps replaced
// and deleted elements alive, so its length must suit the size of the largest element.
const (
	// noHistory is for elements of hundreds of kilobytes.
	noHistory = 0
	// shortHistory is for elements of tens of kilobytes.
	shortHistory = 256
	// longHistory is for elements of a few kilobytes at most.
	longHistory = 4096
)

func newSortedSet[T keyed[T]](maxHistory int) sortedSet[T] {
	less := func(a, b T) bool { return a.compareKey(b) < 0 }
	return &treeSet[T]{tree: btree.NewBTreeGOptions(less, btree.Options{NoLocks: true}), maxHistory: maxHistory}
}

// write is an element of an immutable list of recently written keys, which lets diff avoid scanning the set.
type write[T any] struct {
	key      T
	previous *write[T]
	depth    int
}

// recordWrite adds key to the list of recently written keys that diff uses.
func (s *treeSet[T]) recordWrite(key T) {
	if s.maxHistory == noHistory {
		return
	}
	w := &write[T]{key: key}
	if s.last != nil && s.last.depth < s.maxHistory {
		w.previous, w.depth = s.last, s.last.depth+1
	}
	s.last = w
}

// keyed is implemented by the elements of a sortedSet. Elements with equal keys replace each other.
type keyed[T any] interface {
	comparable
	compareKey(other T) int
}

// mutable returns a version that o may modify without affecting others.
func (s *treeSet[T]) mutable(o *owner) *treeSet[T] {
	if s.owner == o {
		return s
	}
	// Copy writes to its receiver, which readers and other builders may be using, so call it on a private copy of the
	// tree header. The original needs no new isolation ID because it is never modified again.
	header := *s.tree
	return &treeSet[T]{owner: o, tree: header.Copy(), last: s.last, maxHistory: s.maxHistory}
}

func (s *treeSet[T]) put(o *owner, v T) sortedSet[T] {
	next := s.mutable(o)
	next.tree.Set(v)
	next.recordWrite(v)
	return next
}

func (s *treeSet[T]) remove(o *owner, key T) sortedSet[T] {
	next := s.mutable(o)
	next.tree.Delete(key)
	next.recordWrite(key)
	return next
}

func (s *treeSet[T]) len() int { return s.tree.Len() }

func (s *treeSet[T]) get(key T) (v T, found bool) { return s.tree.Get(key) }

// ascend iterates in order over the elements of set after key, and over key itself if inclusive is set. As a method of
// the interface, it would make the body of each loop escape to the heap.
func ascend[T keyed[T]](set sortedSet[T], key T, inclusive bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		s, _ := set.(*treeSet[T])
		skipKey := !inclusive
		s.tree.Ascend(key, func(v T) bool {
			skip := skipKey && v.compareKey(key) == 0
			skipKey = false // only the first element can equal key
			return skip || yield(v)
		})
	}
}

func (s *treeSet[T]) each() iter.Seq[T] { return s.tree.Scan }

func (s *treeSet[T]) diff(later sortedSet[T]) (put, removed []T) {
	to, _ := later.(*treeSet[T])
	if s == to {
		return nil, nil
	}
	var keys []T
	for w := to.last; w != nil; w = w.previous {
		if w == s.last {
			slices.SortFunc(keys, T.compareKey)
			return diffSorted(s.getAll(keys), to.getAll(keys), T.compareKey)
		}
		keys = append(keys, w.key)
	}
	// The history does not reach back to s.
	return diffSorted(slices.Collect(s.each()), slices.Collect(to.each()), T.compareKey)
}

// getAll returns the distinct elements with the given keys, which must be sorted.
func (s *treeSet[T]) getAll(keys []T) (out []T) {
	for _, key := range keys {
		if v, ok := s.get(key); ok {
			out = append(out, v)
		}
	}
	return slices.Compact(out)
}

// takeWhile yields the values of seq up to, but not including, the first for which keep returns false.
func takeWhile[T any](seq iter.Seq[T], keep func(T) bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		seq(func(v T) bool { return keep(v) && yield(v) })
	}
}
