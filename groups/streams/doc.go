// Package streams is the state machine of a Kafka Streams group (KIP-1071). It has no clock, lock or I/O. The caller
// stores the result of [Group.TakeChanges] atomically before it sends a response.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A member is a thread of a process. All members run one [Topology], from which the group derives its tasks and
// internal topics. A task is active on one member, and can have standbys in other processes. Epochs and reconciliation
// are those of package consumer.
//
// # Invariants
//
//   - A task is active on at most one member, counting one that is revoking it.
//   - A process has at most one member that holds a task in any role, because its threads share one state directory.
//   - A member's epoch does not advance while it has tasks to revoke.
//   - The topology changes only while no member is running.
//   - A rejected heartbeat changes no stored state.
package streams
