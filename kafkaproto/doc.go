// Package kafkaproto serves the Kafka protocol on top of package broker. It handles connections, version negotiation
// and authentication, and has one handler per API. Its exported API contains no Kafka wire types.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// # Request flow
//
// Each connection has one goroutine, the reader. It reads a request, reserves a slot in the connection's response
// queue and runs the handler. A handler that blocks delays only its own connection.
//
// Requests that may wait a long time do not block the reader. Fetch and Produce register with their shards and are
// completed by the goroutine that advances the high watermark. Group requests are completed by coordinator callbacks.
//
// The goroutine that completes the first slot in the queue writes the ready responses without blocking. If the socket
// is full, a new goroutine writes the rest, so completing a request never waits for a client.
//
// # Invariants
//
//   - Responses are sent in request order. Produce with acks=0 has no response.
//   - Each slot is completed exactly once, by the goroutine that claims the request under the request's lock.
//   - An idle connection holds no buffer, and its reader has a small stack.
//   - Lengths and counts from clients are untrusted. Buffers grow only as data arrives.
//   - Request and response memory stay within their budgets. The exceptions are the oldest request, the first batch of
//     a fetch, and small requests, which are not charged. See call.reserve.
//   - A pooled request is reused only after its waiters, its timer and its connection have released their references.
//
// # Lock order
//
// produceOp.mu and fetchOp.mu are acquired before conn.mu, a shard's lock and the request memory pool's lock. Shards
// call Notify without holding their lock. fetchSessionCache.mu is acquired before fetchSession.mu, and Server.mu before
// the connection limiter's lock. conn.mu and deferredResponse.mu are leaf locks.
//
// See docs/reference/kafka-compatibility.md for the supported versions and the differences from Apache Kafka.
package kafkaproto
