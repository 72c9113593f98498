// Package placement plans the moves of existing shards: drains, the replacement of lost replicas, freeing disks, and
// rebalancing.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A plan is a deterministic function of a metadata image and the Conditions. It is never stored and is computed outside
// the controller's state machine, so it cannot delay a failover.
// The state machine validates each move again when it starts it. See docs/design/placement.md.
package placement
