// Package pgstore keeps the metadata log in a PostgreSQL database that any number of controllers share. The design is
// in docs/design/controller.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// In this package, "term" always means the controller term; see controller.Leadership.
//
// Invariants:
//   - An append or a confirmation of leadership updates the head row, on the condition that its term is unchanged.
//   - A leader whose write fails or is slow gives up its term. The next election fences that write.
//   - An entry is applied only after this instance has committed a write at or after it, so it is on every synchronous
//     standby.
//   - After startup, each transaction is one statement, so a paused instance holds no lock.
//
// One goroutine owns the main connection and the state machine. Other goroutines submit functions to it.
package pgstore
