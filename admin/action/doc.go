// Package action runs the part of the REST API's destructive actions that belongs to the leader of a shard: it reports
// what the shard has below a position, trims it, and moves or deletes a queue. The API authorizes the request and
// decides whether to proceed.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A call names a shard by the ID of its topic, so it never reaches a topic that was created again. Only controllers may
// make the calls.
package action
