// Package invariant provides runtime assertions.
//
// With the "invariants" build tag, which the tests use, a violation panics. In a production build, [Check] returns a
// [*Violation] instead. The caller must then fail the affected shard or request, and the rest of the node keeps
// running.
//
// Check does not allocate when the invariant holds. Guard expensive checks
// with the constant [Enabled]. All functions are safe for concurrent use.
package invariant
