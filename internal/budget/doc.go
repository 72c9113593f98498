// Package budget limits the memory that clients can make a node use.
//
// A node has one root [Budget]. Each component charges a child budget, and every charge also counts against the
// child's ancestors. A Budget never blocks. A [Pool] adds waiting to a budget, with per-tenant and per-connection
// shares and revocation of memory held by stalled clients.
//
// The package only counts bytes; it does not allocate them. Budget is lock-free. Pool has one lock, which it holds
// while it calls a reservation's OnStall function. See docs/design/flow-control.md.
package budget
