// Package roster has what consumer groups (KIP-848), share groups (KIP-932) and Streams groups (KIP-1071) have in
// common: their members, epochs and timeouts, and the step that moves a member toward its target assignment. Like those
// groups, it has no clock, lock or I/O, and is not safe for concurrent use.
//
// This package may change in any release; see docs/reference/compatibility.md.
package roster
