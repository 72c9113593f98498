// Package budget limits the memory that clients can make a node use.
//
// A [Node] gives each component a [Budget]. A component may divide it into children, whose charges also count against
// their ancestors. A Budget never blocks. A [Pool] adds waiting to a budget, with per-tenant and per-connection
// shares and revocation of memory held by stalled clients.
//
// The package only counts bytes; it does not allocate them. Budget is lock-free. Pool has one lock, which it holds
// while it calls a reservation's OnStall function. See docs/design/flow-control.md.
package budget
