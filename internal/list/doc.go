// Package list provides an intrusive doubly linked list.
//
// Unlike container/list, it stores the links inside the elements, so adding an element does not allocate. An element
// has one [Node] field for each list that it can be in at the same time. A list is not safe for concurrent use.
package list
