// Package await provides the ways of waiting that the standard library lacks: a sleep and a periodic loop that end with
// a context, and a broadcast that can be used in a select statement. A Signal's lock is a leaf lock.
package await
