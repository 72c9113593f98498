// Package consumer is the state machine of a group that uses Kafka's consumer rebalance protocol (KIP-848). It has no
// clock, lock or I/O. The caller stores the result of [Group.TakeChanges] atomically before it sends a response.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// The group epoch increases when the members, their subscriptions or the subscribed topics change. The next heartbeat
// computes a target assignment for that epoch. Each member then converges on its own: it revokes the partitions that
// are not in its target, advances to the new epoch, and acquires the rest of its target as other members release it.
//
// # Invariants
//
//   - A partition is in the Assigned or Revoking set of at most one member.
//   - A partition is released only when its owner reports that it does not have it, leaves or times out.
//   - A member's epoch does not advance while it has partitions to revoke.
//   - A rejected heartbeat or join changes no stored state.
package consumer
