// Package journal stores per-shard metadata that is not in the segment files. All shards of a node share one
// append-only file, so updating thousands of them costs one sync. See log/FORMAT.md for the layout. For each shard it
// stores:
//
//   - the durable mark: how far the log is known to be synced, like Kafka's recovery point;
//   - the log start offset, and the leader epoch of the record before it;
//   - the commit offset, below which the log must not be truncated;
//   - the purged end: the offset after the last tombstone that compaction removed;
//   - the marker with which a leader began its term;
//   - the generation, which cancels the log's earlier entries in the redo log.
//
// It also records which files of the redo log exist.
//
// # Invariants
//
//   - Methods documented as durable return after a sync. Concurrent callers share one sync (group commit).
//   - A mark is written after the log sync it describes and is not synced itself. It may lag the log but is never
//     ahead of it. RewindMark preserves this by syncing the lower mark before the log is truncated.
//   - A durable change is visible to Get only after it has been written.
//   - A failed write is rolled back and returns Overloaded. A failed sync fails the journal permanently, because the
//     kernel may drop the dirty pages and let the next sync succeed.
//   - A missing entry reads as empty. A corrupt entry makes Open fail, because an empty mark would hide the loss
//     of synced records.
//   - A file that grows too large is rewritten with only the current state. Only the newest file is used.
//
// # Recovery
//
// Each record stores how much of the file was synced when it was written, and a marker record follows every sync.
// Corruption below the largest such length is an error. Corruption above it is an unacknowledged torn write and is
// truncated.
//
// If the journal is lost and recreated, the marks of existing shards are unknown instead of zero. Entry.MarkKnown is
// then false, and log recovery is more conservative.
//
// # Locking
//
// Journal.mu is the only lock. It is never held across a write or sync.
//
// This package may change in any release; see docs/reference/compatibility.md.
package journal
