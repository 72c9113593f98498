// Package ring is an in-memory replacement for a log, used by ephemeral streams. A Ring keeps a shard's most recent
// batches for new and slightly lagging subscribers, along with its idempotent producer state. Nothing is written to
// disk.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// # Invariants
//
//   - Offsets are contiguous. They are internal and are not sent to clients.
//   - Eviction keeps a ring within Options.Batches and Options.Bytes, except for its newest batch.
//   - Traffic on other shards evicts only from a ring that holds more than an equal share of the budget.
//   - A chunk returned by Read stays valid until it is released, even if the batch is evicted.
//
// Rings share a memory budget. An [Evictor] keeps their total within the budget plus one batch.
//
// The lock order is Evictor.mu, then Ring.mu.
package ring
