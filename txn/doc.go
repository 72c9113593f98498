// Package txn implements Kafka's transaction coordinator (KIP-98, KIP-360 and KIP-890) as a projection of the internal
// transactions topic. See docs/design/transactions.md and FORMAT.md.
//
// # Invariants
//
//   - A request returns only after the state that it changed or observed is committed.
//   - Markers are sent only after the decision is committed, and again by each new coordinator until all are written.
//   - Every state except Complete is marked to be synced before it commits, as are records, offsets and markers.
//   - A transactional ID starts no transaction until the markers of the previous one are committed.
//
// # Locking
//
// The state of each shard is guarded by the lock of its projection.Runtime. Markers are written and producer IDs are
// allocated without it.
package txn
