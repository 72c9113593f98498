package campaign

import (
	"time"
)

// Options holds the command-line flags.
type Options struct {
	Kind   string
	Rounds int
	Seed   uint64
	Ledger string
	Out    string // directory for the data of interrupted and failed runs
	Rate   int    // records per second per producer
	Size   int    // bytes per value
	Fsync  string
	Verify bool
	Only   string // selects faults or resources by name
	// Commit is that of the server when the run started.
	Commit string
	// Release marks the run as the form that the release check requires.
	Release bool

	// Options of the cluster campaign.
	Nodes     int
	Workloads string // regular expression that selects workloads by name
	Previous  string // server binary that an upgrade starts from

	// Protocol is the group.protocol of the Kafka Streams campaigns. If it is empty, the seed selects one.
	Protocol string

	// Options of the fuzz campaign.
	Parallel    int           // workers per target; 0 uses all cores
	TargetTotal int           // skip targets with this many minutes in the ledger; 0 skips none
	FuzzTime    time.Duration // time per target, overriding Rounds
}

// Result is the outcome of a campaign run.
type Result struct {
	Summary    string // for the ledger
	Violations []string
	Skipped    bool // the run shows nothing, and gets no ledger row
}
