package apitypes

import (
	"fmt"

	"github.com/felixlog/felix/internal/units"
)

// MoveRequest is a request to move a shard to another node.
type MoveRequest struct {
	TenantID    string  `json:"tenant_id"`
	Namespace   string  `json:"namespace"`
	Stream      string  `json:"stream" jsonschema_description:"Name of the stream or cache."`
	Shard       *int64  `json:"shard" jsonschema_description:"Zero-based shard index."`
	Kind        *string `json:"kind,omitempty" jsonschema:"enum=stream,enum=cache"`
	Destination string  `json:"destination"`
	Source      string  `json:"source,omitempty" jsonschema_description:"The replica to replace. If omitted, the destination becomes the leader, and replaces the leader's replica unless it has one."`
	DryRun      bool    `json:"dry_run,omitempty"`
	Force       bool    `json:"force,omitempty" jsonschema_description:"Move the replica even if it takes the destination's disk above 90%."`
}

// MoveResult is the response to starting or cancelling a move.
type MoveResult struct {
	Step        string     `json:"step" jsonschema:"enum=staged,enum=cancel"`
	Assignment  Assignment `json:"assignment"`
	DryRun      bool       `json:"dry_run,omitempty"`
	ZonesBefore int        `json:"zones_before,omitempty"`
	ZonesAfter  int        `json:"zones_after,omitempty"`
}

// Move describes a shard move in progress.
type Move struct {
	ShardName
	Leader      string   `json:"leader"`
	Destination string   `json:"destination" jsonschema_description:"The first new replica, or else the preferred leader."`
	Origin      []string `json:"origin" jsonschema_description:"The replica set that a cancellation restores."`
	Target      []string `json:"target"`
	Step        string   `json:"step" jsonschema:"enum=staged,enum=restoring,enum=replacing" jsonschema_description:"staged or restoring while records are copied, then replacing."`
	Reason      string   `json:"reason" jsonschema:"enum=operator,enum=drain,enum=balance,enum=restore,enum=rollback,enum=disk" jsonschema_description:"disk means that the replica leaves a disk that is nearly full."`
	Generation  int64    `json:"generation"`
	LagRecords  *int64   `json:"lag_records,omitempty" jsonschema_description:"Offsets left to copy. Omitted if the leader did not respond."`
	Problem     string   `json:"problem,omitempty" jsonschema_description:"Why the move cannot progress, or why its copy has started over."`
	Remedy      string   `json:"remedy,omitempty" jsonschema_description:"Advice for an operator. Present only if the move has made no progress for ten seconds."`
}

// RestartedPrefix begins the problem of a replica whose copy has started over. The cause follows it.
const RestartedPrefix = "restarted_by_"

// Moves lists the shard moves in progress.
type Moves struct {
	Paused         bool   `json:"paused"`
	CopiesPaused   bool   `json:"copies_paused,omitempty"`
	BytesPerSecond int64  `json:"bytes_per_second,omitempty"`
	Rebalance      string `json:"rebalance,omitempty" jsonschema:"enum=pending,enum=running"`
	Waiting        int    `json:"waiting,omitempty" jsonschema_description:"Number of planned moves that have not started."`
	Items          []Move `json:"items"`
}

// Throttle describes the limits on copying records to new replicas.
type Throttle struct {
	BytesPerSecond int64 `json:"bytes_per_second"`
	CopiesPaused   bool  `json:"copies_paused"`
}

// ThrottleRequest changes the fields of a Throttle that it contains.
type ThrottleRequest struct {
	BytesPerSecond *int64 `json:"bytes_per_second,omitempty" jsonschema_description:"Limit for each sending broker. 0 restores the brokers' own settings."`
	CopiesPaused   *bool  `json:"copies_paused,omitempty"`
}

// RebalanceRequest is a request to spread the shards evenly over the brokers.
type RebalanceRequest struct {
	Unpin   bool   `json:"unpin,omitempty" jsonschema_description:"Also move shards that an operator has placed."`
	DryRun  bool   `json:"dry_run,omitempty"`
	NewNode string `json:"new_node,omitempty" jsonschema_description:"In a dry run, assume that this broker has joined and is not draining."`
	Zone    string `json:"zone,omitempty" jsonschema_description:"The zone of new_node."`
}

// NodeUpdate is a request to start or end a drain.
type NodeUpdate struct {
	Lifecycle string `json:"lifecycle" jsonschema:"enum=live,enum=draining"`
}

// Forecast describes the moves that are planned after a change.
type Forecast struct {
	DryRun       bool          `json:"dry_run,omitempty"`
	Total        int           `json:"total_moves"`
	Moves        []PlannedMove `json:"moves" jsonschema_description:"The first 1000 moves."`
	Unplaceable  int           `json:"unplaceable" jsonschema_description:"Number of shards that need a replica for which there is no broker."`
	Waiting      int           `json:"waiting_for_space" jsonschema_description:"Number of the unplaceable shards for which only disk space is missing."`
	WaitingBytes int64         `json:"waiting_bytes" jsonschema_description:"Size of one replica of each of those shards."`
	Spared       []string      `json:"spared_nodes,omitempty" jsonschema_description:"Brokers that a rebalance gives less than their share, because their disks are above 80%."`
	InMemory     int           `json:"in_memory" jsonschema_description:"Number of in-memory shards that move and lose their contents."`
}

// UnplaceableNote explains why some partitions get no new replica.
func (f *Forecast) UnplaceableNote() string {
	if f.Waiting == 0 {
		return "there are too few brokers for the replicas of " + units.CountNoun(f.Unplaceable, "partition")
	}
	return fmt.Sprintf(
		"there are too few brokers with disk space for the replicas of %s (%s would take a disk above 90%%)",
		units.CountNoun(f.Unplaceable, "partition"), units.FormatBytes(f.WaitingBytes),
	)
}

// PlannedMove is a move that has not started.
type PlannedMove struct {
	ShardName
	From   []string `json:"from"`
	To     []string `json:"to"`
	Reason string   `json:"reason"`
}

// NodeChange is a node and the moves that are planned after a change to it.
type NodeChange struct {
	PlacedNode
	Forecast
	Warnings []string `json:"warnings,omitzero" jsonschema_description:"What the operator should know before a removal."`
}
