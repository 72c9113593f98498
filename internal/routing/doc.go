// Package routing maps record keys to shards for the native protocol.
//
// Clients and servers compute the mapping independently, so its results must never change. The protocol's test vectors
// are in felixproto/wire.
package routing
