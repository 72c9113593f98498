// Package tier implements tiered storage: it copies the records of a topic to an object store, serves reads from there,
// and applies retention to both tiers. See docs/design/tiered-storage.md for the design and FORMAT.md for the objects.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// The leader of a shard uploads immutable objects and a manifest that lists them. They count only once it has committed
// the name of the manifest's head to the cluster metadata, as a metadata.Tier. The controller fences that commit.
//
// # Invariants
//
//   - An object holds only committed records of decided transactions. An uploaded offset is never used again.
//   - A local record is deleted only if a committed Tier covers it, and its object's index was read just before.
//   - An object is deleted only after a committed Tier has stopped listing it, or under a metadata.TierDeletion.
//   - The store is changed only through an ownedBucket, after a claim that was committed after the change's cause. A
//     copy of the data directories therefore never harms the original.
//   - No record is served from an object before its checksum has been verified.
//   - No routine step reads, writes or holds a list that grows with the age of a shard.
//   - A record that cannot be read is an error. It is never skipped or reported as out of range.
//
// # Concurrency
//
// Each shard has at most one pass running, which does all of its uploads. Readers never wait for a pass.
// Service.mu, worker.mu, cache.mu and downloader.mu are not held across I/O. Service.mu precedes worker.mu, and
// downloader.mu precedes cache.mu. ownerState.mu and storeMonitor.mu come last.
package tier
