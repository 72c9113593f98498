// Package native checks the native protocol under restarts, using its own minimal client. Run it for at least 6
// minutes.
//
// Seven publishers write single, batched, keyed and idempotent records to two durable streams. Tail readers consume
// every shard from offset 0, while other clients replay history, lag on purpose or send malformed input. The run is
// divided into phases, separated by two graceful restarts and two kills.
//
// Every acknowledged record must reach every tail reader once, in publish order, at its acknowledged offset. Rejected
// records must never be delivered, and acknowledgements must arrive in order. The server's drop counter must match
// the records that stalled subscribers missed. RSS, heap, goroutines and file descriptors must not grow beyond fixed
// limits.
package native
