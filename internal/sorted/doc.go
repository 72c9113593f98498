// Package sorted provides the B-trees of github.com/tidwall/btree as interfaces.
//
// The compiler instantiates every method of a generic type again in each package that can reach the type through a
// field or a method, even an unexported one. For a B-tree that takes about a quarter of a second each time. An
// interface has no code to instantiate, so use these types for fields. A function that is passed to one of their
// methods escapes to the heap.
//
// None of the collections is safe for concurrent use, unless all goroutines only read.
package sorted
