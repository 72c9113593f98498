// Package admission schedules writes to shards fairly between tenants and applies backpressure.
//
// A write to an idle shard runs on the caller's goroutine ([Scheduler.TryBegin]). Other writes go into the shard's
// FIFO [Queue] ([Scheduler.Submit]). A goroutine that finishes a write picks the next one by deficit round robin over
// the tenants' bytes. Durable and ephemeral shards have separate worker pools, so a slow disk does not delay in-memory
// streams. While several tenants write, each can use only some of a pool's workers.
//
// Each tenant has a guaranteed share of the queue capacity and can borrow more. A request that does not fit is either
// rejected or blocked, which means that it waits in a per-shard list until capacity is available.
//
// # Invariants
//
//   - Writes to a shard run one at a time, in submission order. No request overtakes a blocked one.
//   - A pool never has both a free worker slot and a runnable request of a tenant that is below its limit.
//   - A shard with too many uncommitted writes is paused and occupies no worker.
//
// The scheduler has one lock. [Job.ChargeQuota] is the only Job method called while it is held.
//
// The broker's tests exercise this package through Publish and Append.
package admission
