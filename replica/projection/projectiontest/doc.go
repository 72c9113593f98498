// Package projectiontest provides an in-memory log for testing projection machines, and a check that a machine's
// state can be rebuilt from its log.
//
// This package may change in any release; see docs/reference/compatibility.md.
package projectiontest
