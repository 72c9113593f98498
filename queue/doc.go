// Package queue has the state of work queues on one shard. Package service has the rules that span a topic, and is the
// only way in for front ends.
//
// A queue group divides the records of one stream shard among its consumers, and redelivers each record until it is
// acknowledged or becomes a dead letter. See docs/guides/queues.md for its use, and docs/design/queues.md for the
// states of a job.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// All groups of a shard share one compacted state log, described in FORMAT.md, and one projection.Runtime. A group
// stores a cursor and one job for each unfinished record below it, so its size does not depend on the order of acks.
//
// # Invariants
//
//   - An offset below the cursor is finished unless it has a job, a waiting job or a pending job. It has at most one of
//     them, and none is at or above the cursor.
//   - An offset at or above the cursor is unfinished unless it has a cancellation.
//   - A key has at most one active job, which is a job or a waiting job.
//   - A delivery's attempt count is committed before the consumer receives the record.
//   - The machine runs ahead of its log. Every response waits for the commit, and a rejected append causes a reload.
//   - Consumers and the deadlines of claims are not stored. After a crash, a claim with a nonce starts its timeout
//     again. Every other job that is not waiting is ready for delivery, unless it holds a key. See handover.go.
//
// # Locking
//
// A poll acquires its group's read slot before the runtime's lock, and reads the stream with only the slot held.
// suspectTable.mu, endedTable.mu, activities.mu and warningCache.mu are leaf locks.
package queue
