// Package mirror copies topics from another cluster that speaks the Kafka protocol, with the same records at the same
// offsets. docs/design/mirrors.md explains the rules.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// Every node runs a [Service]. For each mirror it runs up to two tasks:
//
//   - On a broker, a copier appends to the shards that the node leads. It has two fetchers for each source broker.
//   - On the controllers' leader, a tracker makes topics, partitions, configs, group offsets, settings, schedules and
//     schemas follow the source, and completes promotions.
//
// # Invariants
//
//   - The log end offset is the only position of a partition, so a crash repeats nothing.
//   - Nothing is appended until the last copied batch has been compared with the source. The comparison is valid for
//     one local term, one leader epoch of the source and one connection.
//   - Every connection has been checked against the mirror's cluster ID.
//   - Schemas change only if a broker has confirmed that ID both before and after the source's registry was read.
//   - At most one fetcher works on a partition at a time.
//   - Group offsets, the state of queues and log start offsets apply only when every record that preceded them on the
//     source is stable here, in all topics that are being copied.
//   - An offset that a local client has committed is never changed.
//
// # Locking
//
// Service.mu, Gate.mu, copier.mu, tracker.mu and progressTable.mu are leaves. None is held during I/O.
package mirror
