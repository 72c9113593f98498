// Package broker manages the shards on this node and provides the operations that the Kafka and native front ends
// share.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// It opens, reconfigures and deletes shards as the cluster metadata changes, authorizes admin requests, and turns a
// produce or publish request into an append: validation, timestamps, recompression, quotas and admission control. Its
// API has no Kafka or QUIC types.
//
// Broker itself looks up, opens, writes to and maintains shards. Each other responsibility has its own type: Admin,
// Leaders, Quotas, Schemas, ProducerIDs, Files, Faults, Health and Status.
//
// It also runs the goroutines that drive the replica.Manager: the transport, the proposer, the disk workers and the
// health checks. See docs/design/self-healing.md.
//
// # Invariants
//
//   - A shard has at most one open log in the process.
//   - Shards are looked up through the metadata image, so a deleted topic is unreachable as soon as that image is
//     published. A recreated topic has a new ID and never sees the old files.
//   - An idle shard has no goroutine or timer.
//   - Native publishes to a shard are written in arrival order. A rejected publish was not written. A publish that
//     failed while waiting for its commit may have been.
//   - Authorization is checked before existence.
//   - A Publication may be reused as soon as its Done callback runs, so the broker reads any fields it needs before
//     completing it.
//   - Files of a topic that is missing from the metadata are reported and kept, so losing the metadata directory does
//     not destroy data. Startup removes them only if the metadata records the deletion.
//
// # Locking
//
// The lock order is Broker.removeMu, Broker.applyMu, registry.mu. Only the first is held while files are deleted.
//
// registry.mu is never held while opening a shard or acquiring a replica's lock. The admission scheduler's lock and
// commitTimeouts.mu are leaf locks. None of the last three is held across I/O or a completion callback.
package broker
