// Package replica manages one replica of a shard: its leader epoch (KIP-101), its high watermark and the callers
// waiting for the high watermark to advance.
//
// Clients append, wait and read through a [Term], which fails permanently when this node stops leading. See
// docs/design/projections.md.
//
// The rules are in machine, a state machine with no clock, locks or I/O. Replica drives it under a mutex on the
// calling goroutine. Replica sets currently have one member, but the machine already tracks progress per member.
//
// # Invariants
//
//   - log start offset <= high watermark <= log end offset. The high watermark never decreases within a leader epoch.
//   - A record is committed once a quorum of the replica set has stored it. Stored means synced in on_commit mode,
//     and written in the other modes. In on_commit mode, unsynced records are therefore never read or acknowledged.
//   - A failed sync stops the replica. It no longer serves or acknowledges unsynced records.
//   - Each waiter is either notified exactly once or removed by CancelWait.
//   - The leader epoch never decreases, and follower progress counts only in the epoch in which it was reported.
//
// # Locking
//
// Replica.mu is the only lock. It is held while the log writes to the page cache, but never during a sync, read or
// callback. Waiter.Notify runs on the goroutine that advanced the high watermark, which often serves another client,
// so it must not block.
package replica
