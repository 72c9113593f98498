// Package cache serves key-value state that is derived from shard logs.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// Store implements caches. Each shard is a Table: a projection of a compacted log, with every key indexed in memory.
// Values that are not in memory are read from the log, and a Watch is a cursor over the same log. An in-memory cache
// orders its writes through a ring buffer instead, keeps all values, and evicts entries when it is full.
//
// States implements entity state. A commit is a stream record that carries an event and changes to the state of the
// entity that its key identifies. A view is the result of applying a shard's commits in order. It uses the same
// index as a Table, but follows a log that producers write, so it is a projection.View and has no runtime.
//
// # Invariants
//
//   - No result or event reveals an uncommitted record.
//   - A cache's records are written at consecutive offsets, so a gap means that compaction removed history.
//   - A view depends only on the committed records below some offset. It is rebuilt from the log, never repaired.
//   - Acknowledged state is always readable. A full index rejects only new keys, and if a view does not fit, lookups
//     search the log instead.
//
// # Lock order
//
// A table's runtime lock, then Watch.mu, encodings.mu or Store.mu. view.mu, then States.mu. No lock is held during a
// log read.
package cache
