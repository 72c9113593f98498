package groups

import (
	"testing"
)

func TestLedgerSummary(t *testing.T) {
	totals := totals{
		Kills: 34, StartKills: 3, CleanStops: 6,
		Churn: map[churnAction]int{
			churnJoin: 10, churnLeave: 4, churnCrash: 5, churnDisconnect: 2,
			churnReconnect: 2,
		},
		Acks: 100, Consumed: 1000, Repeated: 7, Commits: 50, Rejected: 1, Lost: 2, Stale: 9, Assignments: 60,
		Fetches: 70, Clean: 33, Repaired: 1,
		UnownedMS: 6500, SilenceMS: 7250,
	}
	const want = "34 kills (3 while starting), 6 clean restarts, 10 groups, " +
		"members: 10 joins, 4 leaves, 5 crashes, 2 disconnects; " +
		"60 assignments, 100 acknowledged records, 1000 consumed, 7 redelivered, " +
		"50 commits acknowledged, 1 rejected, 2 without response, 9 stale commits rejected, 70 offset checks, " +
		"longest without owner 6.5s of 15s, longest member stall 7.25s of 20s, log verify 33 clean 1 to repair"
	if got := totals.String(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
