// Package leader makes one call to the leader of a shard. It needs only the metadata, so it also works on a node that
// is not a broker. Requests of clients use package route instead, which adds holding and retries.
//
// This package may change in any release; see docs/reference/compatibility.md.
package leader
