// Package cache serves key lookups from in-memory materialized views of shard logs.
//
// A commit is a record that carries an event and changes to the key-value state of one entity, which the record's key
// identifies. A view is the result of applying a shard's commits in order.
//
// # Invariants
//
//   - A view depends only on the committed records below some offset. It is rebuilt from the log, never repaired.
//   - A lookup reflects every commit up to its AsOf offset and none after it.
//   - Views are charged to a total and a per-tenant memory budget. If a shard's view does not fit, lookups search
//     the log instead.
//   - One background goroutine reads a shard for all concurrent callers, so cancelling one does not affect the others.
//
// # Lock order
//
// view.mu, then States.mu. A view's lock is held for one batch at a time and never during a log read.
package cache
