// Package groups implements the coordinator for Kafka's consumer groups: membership, rebalances, assignments
// and committed offsets. This comment describes the classic protocol; see package consumer for KIP-848, and package
// streams for KIP-1071. These types share one ID space, and a group keeps its offsets when it changes type.
// Share groups (package share) are in the same ID space, but have no offsets here and never change type.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// Each group is a pure state machine with no clock, lock, goroutine or I/O. A step takes the current time and
// produces responses, deadlines and write requests as values. The [Coordinator] drives the state machines and stores
// their records in a compacted internal topic (see FORMAT.md), with one projection.Runtime per shard.
//
// # Invariants
//
//   - A generation has one leader, which is a member until the next rebalance starts.
//   - The generation never decreases. It increases by one when a join phase completes, including when the group
//     becomes empty.
//   - Every callback is called exactly once.
//   - A member's session does not expire while it waits for a response. The rebalance timeout limits that wait, and a
//     new member's first join is also limited to five minutes.
//   - An assignment is returned only after its record is committed.
//   - The state machine treats subscriptions and assignments as opaque bytes.
//
// # Design notes
//
//   - A rebalance also waits for pending members, which have been issued an ID but have not yet joined with it. Every
//     leave, expiry and rejoin must recheck whether all members have joined, or the group gets stuck.
//   - A restarted static member gets a new member ID and keeps its assignment. If the new ID cannot be written, the
//     old one is restored, so that two processes never both act as the member.
//   - Such a restart triggers a rebalance only if the selected protocol changes. Subscriptions are not compared,
//     because clients embed their generation in them.
//   - A group's key includes the tenant's incarnation number, so a recreated tenant never sees its predecessor's
//     groups. Purging those only frees space, and is retried at each load and expiry pass.
//   - Purging requires a recorded deletion. This node's metadata can lag the log and lack a new topic or tenant.
//   - Sessions are not stored. After a load, every member gets a full session timeout.
//
// # Locking
//
// A shard's only lock is that of its runtime, which is acquired after Coordinator.applyMu. Callbacks and log I/O run
// without it.
//
// See KIP-62 (rebalance timeout), KIP-134 (initial rebalance delay), KIP-345 (static members), KIP-394 (required
// member IDs), KIP-559 (protocol type in responses) and KIP-814 (a static leader skips assignment).
package groups
