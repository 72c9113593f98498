// Package share implements the membership of a Kafka share group (KIP-932) as a state machine without clocks, locks or
// I/O. The group's positions and record locks are in package queue, on the leaders of the partitions.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// Members do not own partitions, so nothing is revoked and an assignment applies at once. Assignments are a function
// of the members and their topics, and are not stored. The group's epoch increases whenever either changes.
package share
