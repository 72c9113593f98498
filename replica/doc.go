// Package replica replicates shards between nodes and decides which records are committed. The protocol is described
// in docs/design/replication.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A [Manager] holds all replicas of a node. It has no goroutines, timers or sockets. Its caller supplies metadata,
// messages and ticks, and pulls messages, proposals and disk jobs, so a simulation can drive the production code
// deterministically. Clients append and wait through a [Term] and read through its [Reader]. Both fail permanently
// when this node stops leading. A follower offers its committed records through [Replica.Following].
//
// # Protocol
//
// Replicas do not vote. The controller names a leader and gives it a new leader epoch, as in Kafka. The leader then
// fences its predecessor (shard.fenced), copies the best log that it finds (shard.source), marks that log with its
// epoch (shard.markTermStart) and commits it, and only then serves (shard.mayServe). A commitRule decides which
// replicas a commit waits for (Replica.maybeCommit), and thereby which of them may lead next. A leader that full disks
// keep from committing may serve earlier; see shard.blockedByFullDisks.
//
// # Vocabulary
//
//   - A term is a period in which one node serves a shard. The counterpart of a Raft term is the leader epoch.
//   - The assignment is the shard's metadata.Partition. A proposal is the leader's request to change it, like Kafka's
//     AlterPartition. A report is the proposal that precedes each commit under commitReported.
//   - The lease is the node's time-limited permission to serve. Heartbeats to the controller renew it, and the
//     controller declares a node down only after its lease has expired.
//   - Withdrawn, recovering and lagging are what the assignment records about a replica; see standing. A follower that
//     is neither withdrawn nor recovering is promotable. Under the rules with a lease, only such a follower may lead
//     next. Under commitMajority any replica may. The ISR that clients see is another set: metadata.Partition.InSync.
//   - A learner receives records but is not a member of the replica set yet.
//   - A marker takes the place of a new Raft leader's empty entry; see marker.go.
//
// # Invariants
//
//   - log start offset <= high watermark <= log end offset. The high watermark decreases only if the log is reset.
//   - Every possible next leader has or can fetch the records below the high watermark, unless too many replicas have
//     lost unsynced records; see shard.fenced.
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
