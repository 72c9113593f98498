// Package txn implements Kafka's transaction coordinator (KIP-98, KIP-360 and KIP-890) as a projection of the internal
// transactions topic. See docs/design/transactions.md and FORMAT.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// # Completing a transaction
//
// A transaction ends by two-phase commit. A producer commits only after the partitions have acknowledged all its
// records, and those acknowledgements take the place of the votes.
//
//  1. Coordinator.End writes a Prepare record with the outcome and the list of partitions. Once that record is
//     committed, the outcome is final and End returns.
//  2. shard.Apply sees the committed record and calls startMarkers. That sends a marker to each partition's leader
//     until all have committed one. A committed marker lets the partition's last stable offset pass the transaction.
//  3. startMarkers writes a Complete record, and the transactional ID may start its next transaction.
//
// A failover repeats step 2, which is safe because a second marker finds no open transaction and ends nothing:
//
//   - If the coordinator fails, the next leader of its shard replays the log. shard.Start repeats step 2 for each
//     Prepare state. A transaction whose Prepare record was lost is still Ongoing, and no marker was sent for it. The
//     producer repeats End, or shard.Tick aborts the transaction at its timeout.
//   - If a partition's leader fails, its successor has every acknowledged marker and knows the open transactions from
//     its log. Without an acknowledgement, shard.writeMarkers retries and finds the successor in the metadata.
//   - If both fail, the new coordinator sends markers to the new leader. Neither needs anything but its log.
//
// Service.writeMarkers explains why a delayed marker cannot end a later transaction. Service.EndOrphans is needed only
// after a log has lost committed records.
//
// # Invariants
//
//   - A request returns only after the state that it changed or observed is committed.
//   - Markers are sent only after the decision is committed, and again by each new coordinator until all are written.
//   - Every state except Complete is marked to be synced before it commits, as are records, offsets and markers.
//     The log honors that mark in periodic mode with storage.fsync_transactions. on_commit mode syncs everything.
//   - A transactional ID starts no transaction until the markers of the previous one are committed.
//
// # Locking
//
// The state of each shard is guarded by the lock of its projection.Runtime. Markers are written and producer IDs are
// allocated without it. earlyExpiry.scanMu is acquired before it.
package txn
