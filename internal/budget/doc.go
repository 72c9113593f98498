// Package budget limits the memory that clients can make a node use.
//
// A [Node] divides its memory into a few shares, each with a guaranteed minimum, and gives each component a [Budget]
// within one of them. A component may divide its budget into children, whose charges also count against their
// ancestors. A Budget never blocks. A [Pool] adds waiting to a budget, with per-tenant and per-connection limits and
// revocation of memory held by stalled clients.
//
// Memory that a client can grow is charged to the account of its tenant and user; see [Budget.For]. [Node.Usage] lists
// the accounts and their recent rejections.
//
// Memory that cannot be evicted borrows only what is guaranteed to no share. Evictable memory borrows whatever is
// unused, and is evicted when another component needs it. Admission therefore ignores evictable memory and never waits
// for an eviction.
//
// The package only counts bytes; it does not allocate them. Charging is lock-free and has no node-wide counter. Pool
// has one lock, which it holds while it calls a reservation's OnStall function. See docs/design/flow-control.md.
package budget
