// Package replica replicates shards between nodes and decides which records are committed. The protocol is described
// in docs/design/replication.md.
//
// A [Manager] holds all replicas of a node. It has no goroutines, timers or sockets. Its caller supplies metadata,
// messages and ticks, and pulls messages, proposals and disk jobs, so a simulation can drive the production code
// deterministically. Clients append and wait through a [Term] and read through its [Reader]. Both fail permanently
// when this node stops leading.
//
// # Invariants
//
//   - log start offset <= high watermark <= log end offset. The high watermark decreases only if the log is reset.
//   - Every possible next leader has or can fetch the records below the high watermark.
//   - A record counts toward a commit once it is stored: synced in on_commit mode, and written in the other modes.
//   - A shard's leader epoch never decreases. Messages from older epochs change nothing, and follower progress counts
//     only in the epoch in which it was acknowledged.
//   - Retention and compaction remove only what a leader has permitted; see Cleanup.
//   - A failed sync stops the replica. It no longer serves or acknowledges unsynced records.
//   - Each waiter is either notified exactly once or removed by CancelWait.
//
// # Locking
//
// Each shard has one lock for all of its logs. It is held while a leader writes to the page cache, but never during a
// sync, read or notification. Replica.startMu is acquired before it, and the Manager's locks are leaves.
//
// Every input follows the same pattern: lock the shard, record the event, and call shard.unlock, which derives all
// consequences. Unexported methods require the shard's lock unless they acquire it or say otherwise.
package replica
