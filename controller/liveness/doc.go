// Package liveness tracks which brokers are alive. Each broker runs an Agent, which sends heartbeats and holds a Lease.
// The controller leader runs a Monitor, which renews and expires leases and proposes failovers. See
// docs/design/failover.md. It also runs a Mover, which starts the moves that package placement plans.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// Invariant: the metadata marks a node as down only after its lease has ended, provided that clock rates differ by
// less than a quarter. A lease is measured from the sending of a heartbeat, and its expiry from the receipt.
//
// In this package, "term" always means the controller term; see controller.Leadership.
//
// Heartbeats are not stored. A new controller leader assumes that every lease has just been renewed.
//
// Monitor and Timing have no clock or goroutine, so simulations can drive them. No lock is held during a call to
// another node.
package liveness
