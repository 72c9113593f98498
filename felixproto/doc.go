// Package felixproto serves the native Felix protocol over QUIC and TCP. It handles connections, authentication,
// publishes, subscriptions, reads and discovery on top of package broker. Package wire is the codec, package transport
// carries the streams, and package delivery sends events to subscribers. See docs/reference/native-protocol.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// The word "stream" has two meanings. A transport stream carries requests or events. A Felix stream is a topic.
//
// # Request handling
//
// One goroutine per request stream reads requests and handles most of them synchronously. It converts a publish to a
// record batch and submits it to the broker, whose completion callback sends the ack. If the client negotiated
// pipelining, acks are sent in request order. Sending never blocks: a temporary writer goroutine handles responses that
// flow control delays, and the stream pauses reading while too many are pending.
//
// In a cluster, package route forwards plain publishes and cache calls to their shard's leader. Other requests are
// redirected.
//
// # Invariants
//
//   - Every request stream authenticates and negotiates features independently.
//   - Authorization is checked before existence, so an unauthorized client cannot discover names.
//   - A publish gets exactly one response if it requested an ack, and none otherwise.
//   - Buffers grow with the data received, never with a declared length. Large frames, receive windows and event
//     delivery each have a memory budget.
//   - An event stream's hello frame is written before the subscribe response, and that response before any event.
//   - A subscription outlives the stream that requested it.
//   - An idle stream holds one goroutine, a small buffer and no timer.
//
// # Lock order
//
// Server.mu, then conn.mu, then stream.mu. Publish completion callbacks acquire conn.mu and stream.mu but never wait
// for I/O.
package felixproto
