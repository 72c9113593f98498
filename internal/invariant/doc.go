// Package invariant provides runtime assertions.
//
// In a test, a violation panics. In production, [Check] returns a [*Violation] instead. The caller must then fail the
// affected shard or request, and the rest of the node keeps running.
//
// Check does not allocate when the invariant holds. Guard expensive checks with [Enabled]. All functions are safe for
// concurrent use.
package invariant
