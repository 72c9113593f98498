package groups

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// counters counts client events that are not violations.
type counters struct {
	pollErrors      atomic.Int64
	lostCommits     atomic.Int64 // commits that got no response
	rejectedCommits atomic.Int64 // partition commits that were fenced or hit a retriable error
	fetches         atomic.Int64 // successful polls of the committed offsets
}

// totals holds the counts reported in the ledger, accumulated across interruptions.
type totals struct {
	Kills       int                 `json:"kills"`
	StartKills  int                 `json:"start_kills"`
	CleanStops  int                 `json:"clean_stops"`
	Churn       map[churnAction]int `json:"churn"`
	Acks        int64               `json:"acks"`
	Consumed    int64               `json:"consumed"`
	Repeated    int64               `json:"repeated"`
	Commits     int64               `json:"commits"`
	Rejected    int64               `json:"refused"`
	Lost        int64               `json:"lost"`
	Stale       int64               `json:"late"` // stale commits that were correctly rejected
	Assignments int64               `json:"assignments"`
	Fetches     int64               `json:"fetches"`
	Clean       int                 `json:"clean"`
	Repaired    int                 `json:"repaired"`
	UnownedMS   int64               `json:"unowned_ms"`
	SilenceMS   int64               `json:"silence_ms"`
}

func (t totals) String() string {
	millis := func(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }
	return fmt.Sprintf("%d kills (%d while starting), %d clean restarts, %d groups, "+
		"members: %d joins, %d leaves, %d crashes, %d disconnects; "+
		"%d assignments, %d acknowledged records, %d consumed, %d redelivered, "+
		"%d commits acknowledged, %d rejected, %d without response, %d stale commits rejected, %d offset checks, "+
		"longest without owner %v of %v, longest member stall %v of %v, log verify %d clean %d to repair",
		t.Kills, t.StartKills, t.CleanStops, groupCount, t.Churn[churnJoin], t.Churn[churnLeave], t.Churn[churnCrash],
		t.Churn[churnDisconnect],
		t.Assignments, t.Acks, t.Consumed, t.Repeated, t.Commits, t.Rejected, t.Lost, t.Stale, t.Fetches,
		millis(t.UnownedMS), maxUnowned, millis(t.SilenceMS), maxStall, t.Clean, t.Repaired)
}

// savedState is persisted after each round so that an interrupted run can resume.
type savedState struct {
	Commit     string                   `json:"commit"`
	Totals     totals                   `json:"totals"`
	Generation int                      `json:"generation"` // makes the producer's name unique
	Checkpoint map[int32]int64          `json:"checkpoint"`
	Next       []campaign.SavedSequence `json:"next"`
	Groups     []savedGroup             `json:"groups"`
}
