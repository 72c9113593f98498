// Package delivery streams a shard's committed records to native subscribers.
//
// A [Subscription] first replays the log one page at a time, at its client's pace. When it reaches the end it joins the
// shard's hub and becomes live. The hub reads newly committed records once, encodes them once and adds the shared
// frames to the queue of every live subscription. The hub never waits for a subscriber. A shard has one hub for each
// event format in use.
//
// When a queue is full, a subscription to an ephemeral stream drops the frame. A subscription to a durable stream
// instead reads the missed range from the log after draining its queue. It drops that range only if the client reads
// nothing for three seconds.
//
// Each replayed page holds a memory reservation. Under memory pressure, a stalled subscriber's reservation is revoked,
// even in the middle of a frame. The frame is encoded again from the log when the client resumes reading.
//
// Some offsets hold no event: transaction markers, aborted records, the start of a leader epoch and compacted records.
// A client with [Params.Progress] is told about them, so that its position does not fall behind the log's start.
//
// # Invariants
//
//   - There is no gap or duplicate between replayed and live events.
//   - An event stream ends with a QUIC FIN only after a final message, because clients treat FIN as a clean end. On any
//     other error the stream is reset.
//   - An idle hub or subscription has no goroutine and no running timer.
//
// # Lock order
//
// Manager.mu, then hub.mu, then Subscription.mu or the shard's lock.
package delivery
