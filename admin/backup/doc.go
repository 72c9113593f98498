// Package backup copies a running cluster to an object store, and lists, verifies and prunes the copies.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// The client drives a backup, so servers keep no state between its requests and a change of leader is only a retry.
// This package treats record batches and the metadata snapshot as opaque bytes. FORMAT.md specifies the objects and
// explains why the copy is consistent.
package backup
