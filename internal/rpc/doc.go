// Package rpc makes typed calls between the nodes of a cluster, over package peer. See docs/design/rpc.md.
//
// All calls and their messages are defined in internal/rpcpb/rpc.proto. The package that owns the state declares a
// [Method] with its own Go types, registers a handler on the node's [Endpoint], and uses [Method.Call] or
// [Method.Broadcast]. A call to the node itself runs the handler directly, so a standalone node needs no special case.
//
// On the wire, a request is the length of the method's name in one byte, the name and the message. A response is a
// status byte and a message.
//
// No lock is held while a handler runs.
package rpc
