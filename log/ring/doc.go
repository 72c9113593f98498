// Package ring is an in-memory replacement for a log, used by ephemeral streams. A Ring keeps a shard's most recent
// batches for new and slightly lagging subscribers, along with its idempotent producer state. Nothing is written to
// disk.
//
// # Invariants
//
//   - Offsets are contiguous. They are internal and are not sent to clients.
//   - Eviction keeps a ring within Options.Batches and Options.Bytes, but never removes the newest batch.
//   - A ring evicts only its own batches, so one shard's traffic cannot remove data from an idle shard.
//   - A chunk returned by Read stays valid until it is released, even if the batch is evicted.
//
// All rings of a node share a memory budget. An append while the budget is exceeded evicts that ring's older batches.
// Total memory is therefore at most the budget plus one batch per ring.
//
// Ring.mu is the only lock.
package ring
