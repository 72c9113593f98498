// Package transport carries the messages of a replica.Manager between brokers and detects unreachable brokers.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// Each pair of brokers shares a bundle of connections for the Live lane, and each shard uses one of them. A connection
// has one sending and one receiving goroutine at each end. The CatchUp lane has a connection in each direction, but
// only while it is in use. There is no send queue: a sender pulls messages from the manager when the socket can take
// them. Pings have separate connections, so a busy data connection does not look like a failure. FORMAT.md describes
// the protocol.
//
// link.stateMu is held while calling Manager.SetPeer. All other locks are leaves.
package transport
